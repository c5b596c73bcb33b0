package git

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
)

// git takes the proxy exactly where the mirror's own requests do.
func TestGitObeysProxyRules(t *testing.T) {
	t.Parallel()
	answering := func(status int) string {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(status) }))
		t.Cleanup(server.Close)
		return server.Listener.Addr().String()
	}
	const byHost, byProxy = http.StatusTeapot, http.StatusConflict
	proxy := answering(byProxy)
	_, port, _ := net.SplitHostPort(answering(byHost))
	host := "git.example.test:" + port

	for settings, want := range map[string]int{
		"http_proxy=PROXY NO_PROXY=*.example.test":                       byHost,
		"http_proxy=PROXY NO_PROXY=" + host:                              byHost,
		"http_proxy=PROXY NO_PROXY=example.test no_proxy=other.test":     byHost,
		"http_proxy=PROXY NO_PROXY=other.test no_proxy=git.example.test": byHost,
		"HTTP_PROXY=PROXY":             byProxy,
		"HTTP_PROXY=http://user@PROXY": byProxy,
		"HTTPS_PROXY=PROXY":            byHost,
	} {
		env := append(strings.Fields(strings.NewReplacer("=PROXY", "="+proxy, "@PROXY", "@"+proxy).Replace(settings)),
			"PATH="+os.Getenv("PATH"))
		clones, err := Open(Config{Dir: t.TempDir(), Env: env})
		if err != nil {
			t.Fatal(err)
		}
		defer clones.Close()

		r := newRemote(&Source{clones: clones}, Place{URL: "http://" + host + "/app"})
		err = r.contactHost(t.Context(), refsLane, func(c call) error {
			c.config = map[string]string{"http.curloptResolve": host + ":127.0.0.1"}
			c.dir = clones.home()
			return r.runGit(t.Context(), io.Discard, c, "ls-remote", c.url)
		})
		if !strings.HasSuffix(fmt.Sprint(err), fmt.Sprint(want)) {
			t.Errorf("%s: %v, want the status %d", settings, err, want)
		}
	}
}
