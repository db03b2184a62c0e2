// The AWS SDK for Go assumes the role that the environment names, and prints random bytes from KMS.
package main

import (
	"context"
	"fmt"
	"log"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/service/kms"
)

func main() {
	ctx := context.Background()
	found, err := config.LoadDefaultConfig(ctx)
	if err != nil {
		log.Fatal(err)
	}
	made, err := kms.NewFromConfig(found).GenerateRandom(ctx, &kms.GenerateRandomInput{NumberOfBytes: aws.Int32(8)})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Printf("%x\n", made.Plaintext)
}
