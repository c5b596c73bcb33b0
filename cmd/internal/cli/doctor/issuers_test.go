package doctor

import (
	"strings"
	"testing"
	"time"

	"modmirror/cmd/internal/config"
	"modmirror/mirror/auth/oidc"
	"modmirror/mirror/auth/oidc/oidctest"
)

func TestIssuers(t *testing.T) {
	t.Parallel()
	good := oidctest.New(t, oidctest.Behavior{}).URL
	for _, tt := range []struct {
		issuer string
		status Status
		advice string
	}{
		{good, OK, ""},
		{good + "/", Fail, "in the same way"},
		{serve(t, answer(200, `{"issuer":"https://sso.test/{tenantid}/v2.0"}`)) + "/common/v2.0", Fail, "TENANT_ID"},
		{serve(t, answer(404, "")), Fail, "check the URL"},
	} {
		e := &checker{Config: Config{Timeout: time.Minute}}
		e.Node.Access.OIDC = config.Issuers{{URL: tt.issuer, Client: oidc.Client{ID: "c"}}}
		e.checkIssuers(t.Context())

		if f := e.report[0]; f.Status != tt.status || !strings.Contains(f.Advice, tt.advice) || !strings.Contains(f.Detail, tt.issuer) {
			t.Errorf("%s: %+v, want %s with %q", tt.issuer, f, tt.status, tt.advice)
		}
	}
}
