-- Sends pre-signed requests in turn, starting over after the last one.
-- The first argument is a file that holds, for each request, its length on a line and then its bytes.
-- If the second argument is "once", the load ends instead of starting over.
-- The third is the number of seconds in which the connections only open, and the fourth is this thread's number of them.

local ffi = require("ffi")
ffi.cdef("int clock_gettime(int, long *); void _exit(int);")
local CLOCK_MONOTONIC = 1
local SUMMARY = 'summary {"requests": %d, "microseconds": %d, "p50": %d, "p99": %d, "refused": %d, "broken": %d}'

local function read_microseconds()
  local time = ffi.new("long[2]")
  ffi.C.clock_gettime(CLOCK_MONOTONIC, time)
  return tonumber(time[0]) * 1e6 + tonumber(time[1]) / 1e3
end

local function count_response(status)
  answered = answered + 1
  if status >= 400 then
    refused = refused + 1
  end
  -- wrk itself ends a load only after a fixed time.
  if sent >= #requests then
    print(string.format(SUMMARY, answered, read_microseconds() - started, 0, 0, refused, 0))
    io.stdout:flush()
    ffi.C._exit(0)
  end
end

-- wrk calls this once a connection has completed its handshake, and after each response.
local function hold_until_start()
  if has_started then
    return 0
  end
  local now = read_microseconds()
  if now < started then
    opened = opened + 1
    return math.ceil((started - now) / 1000)
  end
  has_started = true
  print(opened < connections and "late" or "started")
  io.stdout:flush()
  return 0
end

function init(args)
  requests = {}
  local file = assert(io.open(args[1], "rb"))
  for size in file:lines() do
    requests[#requests + 1] = file:read(tonumber(size))
  end
  file:close()
  sent = 0
  opened, opening_seconds, connections = 0, tonumber(args[3]), tonumber(args[4])
  started = read_microseconds() + opening_seconds * 1e6
  if opening_seconds > 0 then
    delay = hold_until_start
  end
  if args[2] == "once" then
    answered = 0
    refused = 0
    response = count_response
  end
end

function request()
  sent = sent + 1
  return requests[(sent - 1) % #requests + 1]
end

function setup(thread)
  first_thread = first_thread or thread
end

function done(summary, latency, _)
  local errors = summary.errors
  print(string.format(
    SUMMARY, summary.requests, summary.duration - first_thread:get("opening_seconds") * 1e6, latency:percentile(50), latency:percentile(99),
    errors.status, errors.connect + errors.read + errors.write + errors.timeout))
end
