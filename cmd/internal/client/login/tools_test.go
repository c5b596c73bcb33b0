package login

import (
	"strings"
	"testing"
)

func TestLoginAdvisesOtherToolsWhereItTakesAPattern(t *testing.T) {
	const (
		export     = "export GOPROXY=" + mirrorURL + "\n"
		linkTarget = `"linkTarget": "goproxy.example.com"`
	)
	private := settings{"GOPRIVATE": "b.test,corp.test"}
	both := []string{export, linkTarget}

	for name, tt := range map[string]struct {
		file, env settings
		want      []string // one for each line after the first
	}{
		"no GOPRIVATE":        {},
		"only other patterns": {file: settings{"GOPRIVATE": "b.test"}},
		"a removed pattern":   {file: private, want: both},
		"a pattern to narrow": {file: settings{"GOPRIVATE": "*.test"}, want: both},
		"exported GOPRIVATE":  {env: private, want: both},
		"exported GONOPROXY":  {env: settings{"GONOPROXY": "corp.test"}, want: both},
		"exported GOPROXY":    {file: private, env: settings{"GOPROXY": mirrorURL}, want: []string{linkTarget}},
		"a second proxy with a password": {
			file: settings{"GOPRIVATE": "corp.test", "GONOSUMDB": "b.test", "GOPROXY": mirrorURL + ",https://a:b@b.test"},
			want: []string{"export GOPROXY=$(GOPROXY= go env GOPROXY)\n", linkTarget},
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := &State{Logins: []Login{{URL: mirrorURL, Private: []string{"corp.test"}, Served: []string{"corp.test"}}}}
			m := Machine{Getenv: func(name string) string { return tt.env[name] }}

			got := strings.Join(s.ToolAdvice(s.Plan(tt.file, m), m.Getenv), "")

			if strings.Count(got, "\n") != len(tt.want) {
				t.Errorf("got %q, want only %q", got, tt.want)
			}
			for _, want := range tt.want {
				if !strings.Contains(got, want) {
					t.Errorf("got %q, want %q in it", got, want)
				}
			}
		})
	}
}

func TestRenewalRepeatsTheAdviceUntilGOPROXYIsExported(t *testing.T) {
	s := &State{Logins: []Login{{URL: mirrorURL, Private: []string{"corp.test"}, Served: []string{"corp.test"}}}}
	file := plan(s, settings{"GOPRIVATE": "corp.test"})

	for exported, want := range map[string]bool{"": true, mirrorURL: false} {
		m := Machine{Getenv: func(name string) string { return settings{"GOPROXY": exported}[name] }}
		if got := s.ToolAdvice(s.Plan(file, m), m.Getenv); (got != nil) != want {
			t.Errorf("with GOPROXY=%s: got %q, want advice: %v", exported, got, want)
		}
	}
}

// Without any GOPROXY in its environment, mise would turn to the public proxy.
func TestExportedGOPROXYIsNeverJustRemoved(t *testing.T) {
	l := Login{URL: mirrorURL, Private: []string{"corp.test/*/*"}}
	s := &State{Logins: []Login{l}}
	env := settings{"GOPROXY": "https://old.test"}
	getenv := func(name string) string { return env[name] }
	s.Plan(nil, Machine{Getenv: getenv})

	if got, want := strings.Join(s.Obstacles(getenv), ""), "export GOPROXY="+mirrorURL; !strings.Contains(got, want) {
		t.Errorf("login says %q, want %q in it", got, want)
	}
	if got := l.ExportedProxyAdvice(getenv); got != nil {
		t.Errorf("with another proxy, logout says %q, want nothing", got)
	}

	env["GOPROXY"] = mirrorURL
	if got, want := strings.Join(l.ExportedProxyAdvice(getenv), ""), "with corp.test and"; !strings.Contains(got, want) {
		t.Errorf("logout says %q, want %q in it", got, want)
	}
}
