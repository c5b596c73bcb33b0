// Package s3 implements [bucket.Store] for Amazon S3 and the servers that speak its protocol
// (docs.aws.amazon.com/AmazonS3/latest/API).
//
// For compatibility with as many servers as possible, the client uses the simplest form of each
// request: no chunked signatures, no checksums in trailers, and a single PUT for files up to 1 GiB.
// It never queries the bucket's region.
//
// A request is attempted up to three times if the server throttles or fails, or if the connection
// breaks. It is aborted if the transfer rate stays below about 1 KiB/s for 30s. If the server
// rejects the keys, the client reloads them, and retries if they have changed. Errors contain no
// secrets. Temporary errors are of type [retry.Fault].
//
// The package takes AWS_ variables from [Config.Env], not from the process environment. It contacts
// the well-known cloud metadata addresses only if [Config.CloudMetadata] is set.
package s3

import (
	"cmp"
	"context"
	"fmt"
	"io/fs"
	"net/http"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/minio/minio-go/v7/pkg/encrypt"
	"github.com/prometheus/client_golang/prometheus"

	"modmirror/mirror/base/egress"
	"modmirror/mirror/base/report/metric"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/base/task"
	"modmirror/mirror/store/bucket"
)

// Store accesses the objects under one prefix of an S3 bucket. It is also a [prometheus.Collector].
type Store struct {
	prometheus.Collector

	address    Address
	region     string
	client     *minio.Core
	keys       *keyring
	encryption encrypt.ServerSide // nil to use the bucket's default
}

var _ bucket.Store = (*Store)(nil)

// Open returns a Store, after validating the configuration and the files that it refers to. It does
// not contact the server.
func Open(address Address, c Config) (*Store, error) {
	profile, err := c.readProfile()
	if err != nil {
		return nil, err
	}
	endpoint, region, err := c.endpointAndRegion(profile)
	if err != nil {
		return nil, err
	}

	// The following errors are not wrapped. For a missing file they would match fs.ErrNotExist,
	// which callers take to mean a missing object.
	roots, err := c.rootCAs(profile)
	if err != nil {
		return nil, fmt.Errorf("%v", err)
	}
	lookup, err := c.addressingStyle()
	if err != nil {
		return nil, fmt.Errorf("%v", err)
	}
	encryption, err := c.encryption()
	if err != nil {
		return nil, fmt.Errorf("%v", err)
	}

	network := newHTTPTransport(roots)
	keyClient := &http.Client{Transport: egress.Checked(network), CheckRedirect: noRedirect}
	source, err := c.chooseKeySource(profile, region, keyClient)
	if err != nil {
		return nil, fmt.Errorf("%v", err)
	}

	metrics := new(metric.Set)
	requests := metrics.CounterVec("modmirror_bucket_requests_total",
		"Requests to the bucket, including retries.", "operation", "result")

	s := &Store{
		Collector:  metrics,
		address:    address,
		region:     region,
		encryption: encryption,
		keys:       &keyring{source: source, lock: make(task.Semaphore, 1)},
	}
	s.client, err = minio.NewCore(endpoint.Host, &minio.Options{
		Creds:        credentials.New(keyProvider{s.keys}),
		Secure:       endpoint.Scheme == "https",
		Region:       region,
		BucketLookup: lookup,
		Transport:    &transport{next: egress.Checked(network), stall: cmp.Or(c.Stall, 30*time.Second), requests: requests},
		// Disable retries in minio-go, because Create needs to know how many attempts were made.
		MaxRetries: 1,
	})
	if err != nil {
		return nil, fmt.Errorf("endpoint %s: %v", endpoint, err)
	}

	s.client.SetAppInfo("modmirror", c.Version)
	// Use dual-stack host names only if the configured endpoint is dual-stack, because the private
	// DNS of a VPC often cannot resolve them.
	s.client.SetS3EnableDualstack(strings.Contains(endpoint.Host, ".dualstack."))
	return s, nil
}

// String implements [bucket.Store].
func (s *Store) String() string { return s.address.String() }

// Server returns the endpoint and the region, for display.
func (s *Store) Server() string {
	return fmt.Sprintf("%s, region %s", s.client.EndpointURL(), s.region)
}

// Warning returns a warning if the endpoint is insecure, and otherwise "".
func (s *Store) Warning() string {
	if u := s.client.EndpointURL(); !isTLSOrLoopback(u) {
		return fmt.Sprintf("the bucket's endpoint %s has no TLS, "+
			"so the network can read private modules and change the backup; use https", u)
	}
	return ""
}

// Credential loads the access keys, and describes them and their source without revealing secrets.
func (s *Store) Credential(ctx context.Context) (string, error) {
	k, err := s.keys.get(ctx, renewIfDue)
	if err != nil {
		return "", err
	}

	ending := k.AccessKeyID[max(len(k.AccessKeyID)-4, 0):]
	text := fmt.Sprintf("the access key ending in %s from %s", ending, s.keys.source.name)
	if !k.Expiration.IsZero() {
		text += ", valid until " + k.Expiration.UTC().Format(time.RFC3339)
	}
	return text, nil
}

// retryDelays are the delays before the second and third attempts. minio-go adds up to 200ms of
// jitter.
var retryDelays = []time.Duration{100 * time.Millisecond, 800 * time.Millisecond}

// finalError marks an error after which the request must not be retried.
type finalError struct{ error }

// do runs attempt, and retries it after a temporary failure, or after an authentication failure if
// the access keys have changed.
func (s *Store) do(ctx context.Context, operation, name string, attempt func(context.Context) error) error {
	ctx = context.WithValue(ctx, operationKey{}, operation)
	for i := 0; ; i++ {
		usedKeys, err := s.keys.get(ctx, renewIfDue)
		if err != nil {
			return s.wrapError(ctx, operation, name, err, fs.ErrPermission)
		}

		var retryAfter string
		err = attempt(context.WithValue(ctx, retryAfterKey{}, &retryAfter))
		if err == nil {
			return nil
		}
		if f, ok := err.(finalError); ok {
			return s.wrapError(ctx, operation, name, f.error)
		}

		// If the server asks for a long delay, or for any delay after the last attempt, leave the
		// waiting to the caller. It may be able to get the data elsewhere in the meantime.
		canRetry := i < len(retryDelays)
		wait := retry.ParseRetryAfter(retryAfter, time.Now())
		callerWaits := wait > time.Second || (wait > 0 && !canRetry)
		if isTemporary(err) && callerWaits {
			return &retry.Fault{Err: s.wrapError(ctx, operation, name, err), NotBefore: time.Now().Add(wait)}
		}

		if isAuthError(responseOf(err)) {
			// Another attempt makes sense only with different keys.
			newKeys, keysErr := s.keys.get(ctx, renewEarly)
			canRetry = canRetry && keysErr == nil && newKeys != usedKeys
		} else {
			canRetry = canRetry && isTemporary(err) && task.Sleep(ctx, max(wait, retryDelays[i]))
		}
		if !canRetry {
			return markRetryable(ctx, err, s.wrapError(ctx, operation, name, err))
		}
	}
}
