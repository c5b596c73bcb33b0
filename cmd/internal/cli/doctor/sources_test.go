package doctor

import (
	"encoding/json"
	"net/http"
	"net/http/httputil"
	"net/url"
	"strings"
	"testing"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/config/runfile"
	"modmirror/mirror/base/report/problem"
)

func TestFollowerAsksOnlyItsSourceForChecksums(t *testing.T) {
	for name, tt := range map[string]struct {
		status int // of the followed mirror, below /sumdb/
		want   string
	}{
		"forwarded":        {http.StatusOK, "ok sumdb: .* 7 records"},
		"not forwarded":    {http.StatusNotFound, "fail sumdb: the followed mirror does not serve"},
		"wrong credential": {http.StatusUnauthorized, "fail sumdb: .*401.*credentials in --follow"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := healthy(t)
			database := httputil.NewSingleHostReverseProxy(must(url.Parse(c.Databases[0].URL)))
			c.Databases[0].URL = ""
			c.Upstream = serve(t, func(w http.ResponseWriter, r *http.Request) {
				switch {
				case !strings.HasPrefix(r.URL.Path, "/sumdb/"):
				case tt.status == http.StatusOK:
					database.ServeHTTP(w, r)
				default:
					w.WriteHeader(tt.status)
				}
			})
			c.Node.Follow.URL = c.Upstream + "/"

			c.Network.Transport = onlyHost{t, strings.TrimPrefix(c.Upstream, "http://")}
			want(t, c, tt.want)
		})
	}
}

// onlyHost is a transport that fails the test for a request to any other host.
type onlyHost struct {
	t    *testing.T
	host string
}

func (o onlyHost) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.URL.Host != o.host {
		o.t.Errorf("doctor requests %s, which the node would not", r.URL)
		return nil, http.ErrNotSupported
	}
	return http.DefaultTransport.RoundTrip(r)
}

func TestGitHostThatRejectsTheCredentialIsNotOK(t *testing.T) {
	for state, pattern := range map[problem.SourceState]string{
		problem.SourceUntested:  "skip private: .*not tested; .*private check",
		problem.SourceRejecting: "warn private: .*rejects",
	} {
		t.Run(string(state), func(t *testing.T) {
			t.Parallel()
			c := healthy(t)
			host, token := serve(t, answer(http.StatusUnauthorized, "")), file(t, []byte("s3cret"))
			withPrivate("[{match: git.example.com, git: '"+host+"/{path}', plain-http: true, token-file: '"+token+"'}]")(t, &c)

			status := api.Status{Sources: []api.SourceState{{Kind: api.PrivateSource, Name: "git.example.com", State: state}}}
			c.Running = &runfile.Node{Server: serve(t, answer(http.StatusOK, string(must(json.Marshal(status)))))}
			want(t, c, pattern)

			for _, f := range Run(t.Context(), c) {
				if f.Check == "private" && f.Status == OK {
					t.Errorf("got %+v, want no private source that is ok", f)
				}
			}
		})
	}
}
