package web

import (
	"context"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"strings"
	"testing"
)

// The real go command runs the lines, for a user with private modules on another host.
func TestSetupKeepsOtherModulesPrivate(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct{ served, gosumdb, wantAdded string }{
		"plain patterns":            {"*.corp.example,b.example/x", "", ",*.corp.example,b.example/x"},
		"shell syntax in a pattern": {`a.example/[$(x)']*`, "", `,a.example/[$(x)']*`},
		"private checksum database": {"corp.example", "sum.example+1234+key", ""},
	} {
		t.Run(name, func(t *testing.T) {
			p := newPage(t, newFake(), func(c *Config) {
				c.Entries = entriesOf(t, strings.Split(tt.served, ",")...)
				c.HasToken = func(*http.Request) bool { return true }
				c.GOSUMDB = func(context.Context) string { return tt.gosumdb }
			})
			s := p.setup(httptest.NewRequest("GET", "/", nil))

			const show = "\ngo env GONOPROXY GONOSUMDB\n"
			script := "go env -w GOPRIVATE=partner.test\n" + strings.Join(s.Lines, "\n") + show + s.Undo + show
			sh := exec.CommandContext(t.Context(), "sh", "-ec", script)
			sh.Env = append(os.Environ(), "GOENV="+t.TempDir()+"/env", "GOFLAGS=",
				"GOPROXY=", "GOSUMDB=", "GOPRIVATE=", "GONOPROXY=", "GONOSUMDB=")

			got, err := sh.CombinedOutput()
			if want := strings.Repeat("partner.test\npartner.test"+tt.wantAdded+"\n", 2); string(got) != want {
				t.Errorf("%s\nprints %q (%v), want %q", script, got, err, want)
			}
		})
	}
}
