//go:build long

package e2e

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/base/report/problem"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/base/task"
	"modmirror/mirror/mirrortest/poll"
	"modmirror/mirror/upstream/git/gittest"
)

// sourceKind says how to set up a source, and how each view names it.
type sourceKind struct {
	flag, config string // with URL for the source's address
	label, title string // in status and metrics; on the dashboard
	check        string // in doctor
}

var sourceKinds = map[string]sourceKind{
	"upstream": {flag: "--upstream=URL", label: "upstream", title: "Upstream", check: "upstream"},
	"private proxy": {config: "private: [{match: git.example.test/*/*, upstream: 'URL', read: anyone}]",
		label: "private", title: "Private source", check: "private"},
	"git host": {config: "private: [{match: git.example.test/*/*, git: 'URL/{path}', read: anyone}]",
		label: "private", title: "Private source", check: "private"},
	"checksum database": {flag: "--sumdb=KEY URL/sumdb/" + harness.DatabaseName,
		label: "sumdb", title: "Checksum database", check: "sumdb"},
}

// stateSite is a mirror with one source whose state a test controls.
type stateSite struct {
	*harness.Site
	sourceKind
	mirror   *harness.Process
	source   switchable
	isSlow   atomic.Bool
	requests int
}

func newStateSite(t *testing.T, name string) *stateSite {
	s := &stateSite{Site: harness.NewSite(t), sourceKind: sourceKinds[name]}
	s.AddTestModules()
	s.Add(listedLib + "@v1.0.0\n-- go.mod --\nmodule " + listedLib + "\n")
	s.source.next = s.Upstream
	if name == "git host" {
		git := gittest.New(t)
		harness.AddTag(git, "oss/lib", "v1.0.0")
		s.source.next = git.Mux
	}

	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !s.isSlow.Load() || task.Sleep(r.Context(), retry.SlowAfter) {
			s.source.ServeHTTP(w, r)
		}
	}))
	t.Cleanup(server.Close)

	fill := strings.NewReplacer("URL", server.URL, "KEY", s.DB.Key()).Replace
	flags := []string{"--data-dir", s.Data, "--drain-delay=0s"}
	if s.label != "upstream" {
		flags = append(flags, "--upstream", s.Upstream.URL())
	}
	if s.label != "sumdb" {
		flags = append(flags, "--sumdb", s.DB.Key()+" "+s.Upstream.URL()+"/sumdb/"+harness.DatabaseName)
	}
	if s.config == "" {
		flags = append(flags, fill(s.flag))
	} else {
		flags = append(flags, "--config", configFileWith(t, fill(s.config)))
	}

	var err error
	if s.mirror, err = harness.StartProcess(s.Bin, s.Dir, filepath.Join(s.Dir, "log"), s.Env(), flags); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.mirror.Kill)
	return s
}

func (s *stateSite) hasMetric(state problem.SourceState) bool {
	_, metrics := s.Get(s.mirror, "/metrics")
	return harness.HasLine(metrics, "modmirror_source_state{", fmt.Sprintf("kind=%q", s.label), fmt.Sprintf("state=%q", state))
}

// requestUntil requests files that the mirror lacks, until the source has a state.
func (s *stateSite) requestUntil(state problem.SourceState) {
	s.T.Helper()
	s.waitFor(state, func() bool {
		if s.hasMetric(state) {
			return true
		}

		s.requests++
		path := fmt.Sprint(harness.GitHost, "/oss/m", s.requests)
		if s.label == "sumdb" {
			s.Get(s.mirror, "/sumdb/"+harness.DatabaseName+"/lookup/"+path+"@v1.0.0")
		} else {
			s.Get(s.mirror, "/"+path+"/@v/list")
		}
		return false
	})
}

func (s *stateSite) waitFor(state problem.SourceState, cond func() bool) {
	s.T.Helper()
	if !poll.WaitUntil(time.Minute, cond) {
		s.T.Fatalf("the source is not %s after a minute:\n%s", state, s.MustRun("status", "--data-dir", s.Data))
	}
}

// waitForViews waits until all views show a state. doctor is a pattern for the status of its check.
func (s *stateSite) waitForViews(state problem.SourceState, doctor string) {
	s.T.Helper()
	output := func(args ...string) (string, bool) {
		out, code := s.RunWithExitCode(append(args, "--data-dir", s.Data)...)
		return out, code == 0
	}
	matches := func(text, pattern string) bool { return regexp.MustCompile("(?m)" + pattern).MatchString(text) }

	for name, shows := range map[string]func() bool{
		"metrics": func() bool { return s.hasMetric(state) },
		"status": func() bool {
			out, _ := output("status")
			return matches(out, fmt.Sprintf(`^ +(state of )?%s \S+: %s$`, s.label, state)) && matches(out, `^health +ok`) != state.IsFault()
		},
		"cluster status": func() bool {
			_, ok := output("cluster", "status")
			return ok != state.IsFault()
		},
		"dashboard": func() bool {
			_, page := s.GetHTML(s.mirror, "/health")
			return matches(page, fmt.Sprintf(`<li><span>%s <small>.*\b%s\b`, s.title, state))
		},
		"doctor": func() bool {
			out, _ := output("doctor", "--module", "example.com/hello")
			return matches(out, doctor)
		},
	} {
		if !poll.WaitUntil(time.Minute, shows) {
			s.T.Fatalf("%s does not show the state %q", name, state)
		}
	}
}

func TestSourceStateIsTheSameEverywhere(t *testing.T) {
	t.Parallel()
	for name := range sourceKinds {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newStateSite(t, name)
			doctorOK := `^ok +` + s.check

			// A node reads a checksum database when it starts, and sends it no probes.
			if s.label != "sumdb" {
				s.waitForViews(problem.SourceUntested, doctorOK)
				s.WantStatus(s.mirror, "/"+listedLib+"/@v/list", http.StatusOK)
				s.waitForViews(problem.SourceOK, doctorOK)

				s.isSlow.Store(true)
				s.requestUntil(problem.SourceSlow)
				s.waitForViews(problem.SourceSlow, `^WARN +`+s.check+` .*slow`)
				s.isSlow.Store(false)
				s.waitForViews(problem.SourceOK, doctorOK)
			}

			// doctor knows no repository with which to test a credential, and repeats the node's report.
			rejected := `^FAIL +` + s.check + ` .*rejecting`
			if name == "git host" {
				rejected = `reports: .*refuses the mirror's credentials`
			}
			s.source.behaviour.Store(http.StatusUnauthorized)
			s.requestUntil(problem.SourceRejecting)
			s.waitForViews(problem.SourceRejecting, rejected)

			s.source.behaviour.Store(int32(entryUnreachable))
			s.requestUntil(problem.SourceUnreachable)
			s.waitForViews(problem.SourceUnreachable, `^FAIL +`+s.check+` .*unreachable`)

			// No client sends a request from here on.
			s.source.behaviour.Store(int32(entryWorks))
			s.waitForViews(problem.SourceOK, doctorOK)
		})
	}
}
