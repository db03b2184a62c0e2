// The AWS SDK for JavaScript v3 assumes the role that the environment names, and prints random bytes from KMS.

import { GenerateRandomCommand, KMSClient } from "@aws-sdk/client-kms";

const { Plaintext } = await new KMSClient().send(new GenerateRandomCommand({ NumberOfBytes: 8 }));
console.log(Buffer.from(Plaintext).toString("hex"));
