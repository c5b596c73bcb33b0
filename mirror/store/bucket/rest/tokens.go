package rest

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"

	"modmirror/mirror/base/egress"
	"modmirror/mirror/base/printable"
	"modmirror/mirror/base/retry"
)

// GoogleMetadataHost is the metadata service of Compute Engine, GKE and Cloud Run.
const GoogleMetadataHost = "metadata.google.internal"

const maxTokenResponse = 1 << 20 // bytes

// FetchToken calls fetch with a client for token services. If its last request failed, that failure
// is the error. The clouds' libraries turn their causes into long texts, which may quote secrets and
// do not say whether a retry can help. The statuses in alsoTransient are retried besides the usual.
func (n *Network) FetchToken(ctx context.Context, fetch func(*http.Client) (Credential, error),
	alsoTransient ...int) (Credential, error) {
	t := &tokenTransport{ctx: ctx, network: n, alsoTransient: alsoTransient}
	k, err := fetch(&http.Client{Transport: egress.Checked(t), CheckRedirect: NoRedirect})
	if err != nil {
		return Credential{}, cmp.Or(t.failure, err)
	}
	if k.Token == "" {
		return Credential{}, errors.New("the response has no token")
	}

	k.Label = "an access token"
	return k, nil
}

// NoRedirect is an [http.Client.CheckRedirect] that keeps a credential from going to another host.
func NoRedirect(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }

// tokenTransport carries the requests for one token, one after the other.
type tokenTransport struct {
	ctx           context.Context // x/oauth2 sends some requests without its context
	network       *Network
	alsoTransient []int
	failure       error // of the last request
}

func (t *tokenTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	resp, err := t.send(req.WithContext(t.ctx))
	if err != nil {
		t.failure = err
	}
	return resp, err
}

func (t *tokenTransport) send(req *http.Request) (*http.Response, error) {
	var form []byte
	if req.ContentLength > 0 {
		form, _ = io.ReadAll(req.Body) // the body is in memory
		req.Body.Close()
		req.Body = io.NopCloser(bytes.NewReader(form))
	}
	if isMetadataHost(req.URL.Hostname()) && !t.network.allowsMetadata {
		return nil, errors.New("AWS_EC2_METADATA_DISABLED forbids requests to the metadata service")
	}

	// Only local agents speak plain HTTP. A proxy would see the token, or return that of its own
	// machine.
	next := t.network.Plain
	if req.URL.Scheme == "http" {
		next = egress.NewTransport(egress.Options{Direct: true, IdleConns: -1})
	}
	resp, err := next.RoundTrip(req)
	if err != nil {
		return nil, retry.MarkTransport(err)
	}

	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxTokenResponse))
	if err != nil {
		return nil, retry.MarkTransport(err)
	}
	resp.Body = io.NopCloser(bytes.NewReader(body))

	t.failure = nil
	if resp.StatusCode != http.StatusOK {
		err := fmt.Errorf("%s responds with %d: %s", req.URL.Host, resp.StatusCode, refusalText(body, form))
		t.failure = retry.MarkStatus(err, resp.StatusCode, nil)
		if slices.Contains(t.alsoTransient, resp.StatusCode) {
			t.failure = retry.Mark(err)
		}
	}
	return resp, nil
}

// refusalText returns the reason in an error response (RFC 6749, section 5.2), without the secrets
// of the request's form.
func refusalText(body, form []byte) string {
	var refusal struct {
		Description string `json:"error_description"`
	}
	_ = json.Unmarshal(body, &refusal) // other responses are quoted whole
	text := cmp.Or(refusal.Description, string(body))

	fields, _ := url.ParseQuery(string(form))
	for _, name := range []string{"assertion", "client_assertion", "client_secret", "refresh_token", "subject_token"} {
		text = Redact(text, strings.TrimSpace(fields.Get(name)))
	}
	return printable.Truncate(printable.Text(strings.Join(strings.Fields(text), " ")), 300)
}

func isMetadataHost(host string) bool {
	ip, _ := netip.ParseAddr(host)
	return ip.IsLinkLocalUnicast() || host == GoogleMetadataHost || host == "fd00:ec2::254"
}
