// Sends KMIP requests with OVH's client library, for tests/acceptance/oasis_cases.py.
//
// The arguments are the address, the authority, the certificate and the key. Each line of the input is a JSON string
// with a request in KMIP's XML encoding, and each line of the output is one with the response.
package main

import (
	"context"
	"encoding/json"
	"log"
	"os"

	"github.com/ovh/kmip-go"
	"github.com/ovh/kmip-go/kmipclient"
	"github.com/ovh/kmip-go/ttlv"
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	client, err := kmipclient.Dial(
		os.Args[1], kmipclient.WithRootCAFile(os.Args[2]), kmipclient.WithClientCertFiles(os.Args[3], os.Args[4]))
	check(err)
	defer client.Close()
	input, output := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	for input.More() {
		var text string
		check(input.Decode(&text))
		var request kmip.RequestMessage
		check(ttlv.UnmarshalXML([]byte(text), &request))
		response, err := client.RoundTrip(context.Background(), &request)
		check(err)
		check(output.Encode(string(ttlv.MarshalXML(response))))
	}
}
