// Package gcs is the [rest.Driver] for Google Cloud Storage. It speaks the JSON API
// (cloud.google.com/storage/docs/json_api), which has conditional writes and lists soft-deleted
// objects. Google's SDK would add 24 MB to the binary.
package gcs

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/url"
	"strings"

	"modmirror/mirror/store/bucket"
	"modmirror/mirror/store/bucket/rest"
)

// driver implements [rest.Driver].
type driver struct {
	transport        http.RoundTripper
	keys             *rest.Keyring
	objects, uploads string // the URLs for reading and for writing the bucket's objects
	userAgent        string
}

// Open returns a store, after validating the configuration and the files that it refers to. It
// makes no request.
func Open(address bucket.Address, c rest.Config) (*rest.Store, error) {
	emulator := c.Env["STORAGE_EMULATOR_HOST"]
	if emulator != "" && !strings.Contains(emulator, "://") {
		emulator = "http://" + emulator
	}
	endpoint, ok := rest.ParseEndpoint(cmp.Or(c.Endpoint, emulator, "https://storage.googleapis.com"))
	if !ok || endpoint.Path != "" && endpoint.Path != "/storage/v1" {
		return nil, rest.SettingError("the endpoint must be https://HOST[:PORT] or http://HOST[:PORT], " +
			"without keys or the bucket's name")
	}
	endpoint.Path = ""

	network, err := rest.NewNetwork(c)
	if err != nil {
		return nil, err
	}
	isEmulator := endpoint.Scheme == "http" || c.Endpoint == "" && emulator != ""
	source, err := chooseSource(c, network, isEmulator)
	if err != nil {
		return nil, err
	}

	if source.Name != anonymousSource && !rest.IsTLSOrLoopback(endpoint) {
		return nil, rest.SettingError("a token must not be sent without TLS: use an https endpoint, " +
			"or for an emulator remove the credential")
	}

	path := "/storage/v1/b/" + address.Bucket + "/o"
	d := &driver{
		transport: network.Transport(nil),
		keys:      rest.NewKeyring(source),
		objects:   endpoint.String() + path,
		uploads:   endpoint.String() + "/upload" + path,
		userAgent: "modmirror/" + c.Version,
	}
	return &rest.Store{Collector: network, Address: address, Endpoint: endpoint, Keys: d.keys, Driver: d}, nil
}

type request struct {
	method, url string
	header      map[string]string
	body        io.Reader
	size        int64
}

// send returns a successful response, or an error that is an [*apiError] for any other status.
func (d *driver) send(ctx context.Context, r request) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, r.method, r.url, r.body)
	if err != nil {
		return nil, rest.Final(err)
	}
	req.ContentLength = r.size
	req.Header.Set("User-Agent", d.userAgent)
	for name, value := range r.header {
		req.Header.Set(name, value)
	}
	if token := d.keys.Current().Token; token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
	}

	resp, err := d.transport.RoundTrip(req)
	if err != nil || resp.StatusCode/100 == 2 {
		return resp, err
	}
	defer resp.Body.Close()
	return nil, readError(resp)
}

const maxDocument = 16 << 20 // bytes

// decode reads and closes a response. It must be a resource of the given kind, so that the page of
// another server passes neither for an empty bucket nor for a successful write.
func decode(resp *http.Response, kind string) (r resource, err error) {
	defer resp.Body.Close()
	data, err := io.ReadAll(io.LimitReader(resp.Body, maxDocument))
	if err != nil {
		return r, err
	}

	if json.Unmarshal(data, &r) != nil || r.Kind != kind {
		return r, errWrongServer
	}
	return r, nil
}

// sendForObject makes a request for one object. Only the message of a 404 tells a missing object
// from a missing bucket, so any other wording is confirmed with a listing.
func (d *driver) sendForObject(ctx context.Context, method, key, query string) (*http.Response, error) {
	resp, err := d.send(ctx, request{method: method, url: d.objects + "/" + url.PathEscape(key) + query})
	e, ok := errors.AsType[*apiError](err)
	if !ok || e.status != http.StatusNotFound || e.isMissing {
		return resp, err
	}

	page, err := d.listPage(ctx, url.Values{"prefix": {key}, "maxResults": {"1"}})
	if err != nil {
		return nil, err
	}
	if len(page.Items) > 0 && page.Items[0].Name == key {
		return nil, errors.New("the server lists the object, but responds with 404 for it")
	}
	e.isMissing = true
	return nil, e
}
