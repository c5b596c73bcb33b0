package upstream

import (
	"crypto/x509"
	"net"
	"testing"

	"modmirror/mirror/base/retry"
)

func TestOutageIsNoRejection(t *testing.T) {
	failure := func(cause error) error { return transportError(t.Context(), "https://a.example", "", cause) }
	untrusted, down := failure(x509.UnknownAuthorityError{}), retry.Mark(failure(net.ErrClosed))
	if !isRejection(untrusted) {
		t.Error("an untrusted certificate counts as an outage")
	}

	for name, err := range map[string]error{
		"no such host":   failure(&net.DNSError{IsNotFound: true}),
		"down|untrusted": retry.Either(untrusted, down),
		"untrusted|down": retry.Either(down, untrusted),
	} {
		if isRejection(err) {
			t.Errorf("%s counts as a rejection, want an outage", name)
		}
	}
}
