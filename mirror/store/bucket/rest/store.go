// Package rest implements [bucket.Store] on top of a [Driver] for one cloud's REST API. It has all
// that the clouds share: retries, stall limits, metrics, the renewal of credentials, and the
// meaning of errors.
//
// A request is attempted up to three times if the server throttles or fails, or if the connection
// breaks. It is aborted if the transfer rate stays below about 1 KiB/s for 30s. If the server
// rejects the credential, the store reloads it, and retries if it has changed. Errors contain no
// secrets. Temporary errors are of type [retry.Fault].
package rest

import (
	"context"
	"fmt"
	"net/url"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"modmirror/mirror/base/expiry"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/base/task"
	"modmirror/mirror/store/bucket"
)

// Store accesses the objects under one prefix of a bucket. The package of a service sets its fields.
type Store struct {
	prometheus.Collector // the driver's [Network]

	Address  bucket.Address
	Endpoint *url.URL
	Region   string // may be empty
	Keys     *Keyring
	Driver   Driver
}

var _ bucket.Store = (*Store)(nil)

// String implements [bucket.Store].
func (s *Store) String() string { return s.Address.String() }

// Server returns the endpoint and the region, for display.
func (s *Store) Server() string {
	if s.Region == "" {
		return s.Endpoint.String()
	}
	return fmt.Sprintf("%s, region %s", s.Endpoint, s.Region)
}

// Warning returns a warning if the endpoint is insecure, and otherwise "".
func (s *Store) Warning() string {
	if !IsTLSOrLoopback(s.Endpoint) {
		return fmt.Sprintf("the bucket's endpoint %s has no TLS, "+
			"so the network can read private modules and change the backup; use https", s.Endpoint)
	}
	return ""
}

// Credential loads the credential, and describes it and its source without revealing secrets.
func (s *Store) Credential(ctx context.Context) (string, error) {
	k, err := s.Keys.get(ctx, renewIfDue)
	if err != nil {
		return "", err
	}

	text := fmt.Sprintf("%s from %s", k.Label, s.Keys.Source.Name)
	if !k.Expires.IsZero() {
		text += ", valid until " + k.Expires.UTC().Format(time.RFC3339)
	}
	return text, nil
}

// RenewalAdvice is the remedy for a warning about [Store.Expiry].
const RenewalAdvice = "put a new SAS into --bucket-secret-key-file, or change its variable and restart the node"

// Expiry returns the end of a credential that the operator must replace, or the zero value. It makes
// no request.
func (s *Store) Expiry() expiry.Date {
	if s.Keys.Source.Expiry == nil {
		return expiry.Date{}
	}
	return s.Keys.Source.Expiry()
}

// retryDelays are the delays before the second and third attempts.
var retryDelays = []time.Duration{100 * time.Millisecond, 800 * time.Millisecond}

// do runs attempt, and retries it after a temporary failure, or after an authentication failure if
// the credential has changed.
func (s *Store) do(ctx context.Context, operation, name string, attempt func(context.Context) error) error {
	ctx = context.WithValue(ctx, operationKey{}, operation)
	for i := 0; ; i++ {
		usedKeys, err := s.Keys.get(ctx, renewIfDue)
		if err != nil {
			return s.wrapError(ctx, operation, name, err)
		}

		var retryAfter string
		err = attempt(context.WithValue(ctx, retryAfterKey{}, &retryAfter))
		if err == nil {
			return nil
		}
		failure := s.explain(operation, err)

		// If the server asks for a long delay, or for any delay after the last attempt, leave the
		// waiting to the caller. It may be able to get the data elsewhere in the meantime.
		canRetry := i < len(retryDelays)
		wait := retry.ParseRetryAfter(retryAfter, time.Now())
		callerWaits := wait > time.Second || (wait > 0 && !canRetry)
		if failure.canRepeat(err) && callerWaits {
			return &retry.Fault{Err: s.describe(ctx, operation, name, err), NotBefore: time.Now().Add(wait)}
		}

		if failure.Kind == Denied {
			// Another attempt makes sense only with a different credential.
			newKeys, keysErr := s.Keys.get(ctx, renewEarly)
			canRetry = canRetry && keysErr == nil && newKeys != usedKeys
		} else {
			canRetry = canRetry && failure.canRepeat(err) && task.Sleep(ctx, max(wait, failure.Wait, retryDelays[i]))
		}
		if !canRetry {
			return s.wrapError(ctx, operation, name, err)
		}
	}
}
