package auth

import (
	"context"
	"net/http"
	"net/url"

	"modmirror/mirror/artifact/names"
	"modmirror/mirror/auth/private"
)

// operatorHeader is the credential of [OperatorRequest]. No client can send it; see sessionScheme.
const operatorHeader = "\x00operator"

var operator = Reader{Name: "an operator", Read: []string{private.All},
	read: []names.Pattern{names.StoredPattern(private.All)}}

// OperatorRequest returns a request whose reader may read every private module. Only routes that
// need the cluster token may use it.
func OperatorRequest(ctx context.Context) *http.Request {
	r := &http.Request{Method: http.MethodGet, URL: &url.URL{}, Header: http.Header{"Authorization": {operatorHeader}}}
	return r.WithContext(ctx)
}
