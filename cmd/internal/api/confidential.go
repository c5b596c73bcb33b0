package api

import (
	"net/http"

	"modmirror/cmd/internal/config/runfile"
	"modmirror/mirror/artifact"
	"modmirror/mirror/base/fairshare"
)

// IsConfidential reports whether the client connects over TLS or from this machine. Behind a
// trusted proxy, it relies on the X-Forwarded-Proto header. Without that header, as behind a TCP
// load balancer, it examines the connection to this node.
func IsConfidential(r *http.Request, proxies fairshare.Proxies) bool {
	if proto := r.Header.Get("X-Forwarded-Proto"); proto != "" && proxies.TrustsConn(r) {
		return proto == "https"
	}
	return r.TLS != nil || runfile.IsLoopback(r.RemoteAddr)
}

// ErrPlainHTTP refuses a page that needs a confidential connection.
var ErrPlainHTTP = artifact.Rejected(
	"this page works over https only; behind a load balancer, the operator must set --trusted-proxies")
