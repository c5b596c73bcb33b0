// Package s3 is the [rest.Driver] for Amazon S3 and the servers that speak its protocol
// (docs.aws.amazon.com/AmazonS3/latest/API).
//
// For compatibility with as many servers as possible, the client uses the simplest form of each
// request: no chunked signatures, no checksums in trailers, and a single PUT for files up to 1 GiB.
// It never queries the bucket's region.
//
// The package takes AWS_ variables from [Config.Env], not from the process environment. It contacts
// the well-known cloud metadata addresses only if [Config.CloudMetadata] is set.
package s3

import (
	"cmp"
	"fmt"
	"net/http"
	"strings"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/minio/minio-go/v7/pkg/encrypt"

	"modmirror/mirror/base/egress"
	"modmirror/mirror/store/bucket"
	"modmirror/mirror/store/bucket/rest"
)

// driver implements [rest.Driver].
type driver struct {
	client         *minio.Core
	bucket, region string
	keySource      string             // for messages
	encryption     encrypt.ServerSide // nil to use the bucket's default
}

// Open returns a Store, after validating the configuration and the files that it refers to. It does
// not contact the server.
func Open(address bucket.Address, c Config) (*rest.Store, error) {
	profile, err := c.readProfile()
	if err != nil {
		return nil, err
	}
	endpoint, region, err := c.endpointAndRegion(profile)
	if err != nil {
		return nil, err
	}

	c.CAFile = cmp.Or(c.CAFile, c.Env["AWS_CA_BUNDLE"], profile.settings["ca_bundle"])
	network, err := rest.NewNetwork(rest.Config(c))
	if err != nil {
		return nil, err
	}
	lookup, err := c.addressingStyle()
	if err != nil {
		return nil, err
	}
	encryption, err := c.encryption()
	if err != nil {
		return nil, err
	}

	keyClient := &http.Client{Transport: egress.Checked(network.Plain), CheckRedirect: rest.NoRedirect}
	source, err := c.chooseKeySource(profile, region, keyClient)
	if err != nil {
		return nil, err
	}

	ring := rest.NewKeyring(source.adapt())
	client, err := minio.NewCore(endpoint.Host, &minio.Options{
		Creds:        credentials.New(keyProvider{ring}),
		Secure:       endpoint.Scheme == "https",
		Region:       region,
		BucketLookup: lookup,
		Transport:    network.Transport(rejectNonS3),
		// Disable retries in minio-go, because Create needs to know how many attempts were made.
		MaxRetries: 1,
	})
	if err != nil {
		return nil, rest.SettingError(fmt.Sprintf("endpoint %s: %v", endpoint, err))
	}

	client.SetAppInfo("modmirror", c.Version)
	// Use dual-stack host names only if the configured endpoint is dual-stack, because the private
	// DNS of a VPC often cannot resolve them.
	client.SetS3EnableDualstack(strings.Contains(endpoint.Host, ".dualstack."))

	return &rest.Store{
		Collector: network,
		Address:   address,
		Endpoint:  endpoint,
		Region:    region,
		Keys:      ring,
		Driver: &driver{
			client: client, bucket: address.Bucket, region: region, keySource: source.name, encryption: encryption,
		},
	}, nil
}
