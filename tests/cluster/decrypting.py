"""A client that decrypts the file ``sealed`` until its input ends, and then prints the outcome of each request.

Requests are never retried, and each uses a new connection.
"""

import json
import select
import sys
import time
from contextlib import closing
from pathlib import Path

import boto3
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError

outcomes = []
while not select.select([sys.stdin], [], [], 0.5)[0]:
    with closing(boto3.client("kms", config=Config(retries={"total_max_attempts": 1}))) as client:
        try:
            outcome = client.decrypt(CiphertextBlob=Path("sealed").read_bytes())["Plaintext"].decode()
        except (BotoCoreError, ClientError) as error:
            outcome = str(error)
    outcomes.append((time.time(), outcome))
json.dump(outcomes, sys.stdout)
