// The AWS SDK for Go, which sends GetResources as CBOR, prints the keys of a team page by page, and then a refusal.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"

	"github.com/aws/aws-sdk-go-v2/aws"
	awsmiddleware "github.com/aws/aws-sdk-go-v2/aws/middleware"
	"github.com/aws/aws-sdk-go-v2/config"
	tagging "github.com/aws/aws-sdk-go-v2/service/resourcegroupstaggingapi"
	"github.com/aws/aws-sdk-go-v2/service/resourcegroupstaggingapi/types"
	smithyhttp "github.com/aws/smithy-go/transport/http"
)

func main() {
	ctx := context.Background()
	found, err := config.LoadDefaultConfig(ctx)
	if err != nil {
		log.Fatal(err)
	}
	client := tagging.NewFromConfig(found)
	pages := tagging.NewGetResourcesPaginator(client, &tagging.GetResourcesInput{
		TagFilters:       []types.TagFilter{{Key: aws.String("team"), Values: []string{"red"}}},
		ResourcesPerPage: aws.Int32(1),
	})
	for pages.HasMorePages() {
		page, err := pages.NextPage(ctx)
		if err != nil {
			log.Fatal(err)
		}
		response := awsmiddleware.GetRawResponse(page.ResultMetadata).(*smithyhttp.Response)
		for _, key := range page.ResourceTagMappingList {
			fmt.Println("key:", *key.ResourceARN, *key.Tags[0].Value, response.Header.Get("Content-Type"))
		}
	}
	_, err = client.GetResources(ctx, &tagging.GetResourcesInput{ResourcesPerPage: aws.Int32(5000)})
	var invalid *types.InvalidParameterException
	if !errors.As(err, &invalid) {
		log.Fatal(err)
	}
	fmt.Println("refused:", invalid.ErrorMessage())
}
