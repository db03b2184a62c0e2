-- Sends pre-signed requests in turn, starting over after the last one.
-- The first argument is a file that holds, for each request, its length on a line and then its bytes.
-- If the second argument is "once", the load ends instead of starting over.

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

function init(args)
  requests = {}
  local file = assert(io.open(args[1], "rb"))
  for size in file:lines() do
    requests[#requests + 1] = file:read(tonumber(size))
  end
  file:close()
  sent = 0
  if args[2] == "once" then
    answered = 0
    refused = 0
    started = read_microseconds()
    response = count_response
  end
end

function request()
  sent = sent + 1
  return requests[(sent - 1) % #requests + 1]
end

function done(summary, latency, _)
  local errors = summary.errors
  print(string.format(
    SUMMARY, summary.requests, summary.duration, latency:percentile(50), latency:percentile(99),
    errors.status, errors.connect + errors.read + errors.write + errors.timeout))
end
