package server

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/mirror/base/report/problem"
	"modmirror/replicate/cluster"
)

// One node was down when the last head was signed, so its own note shows no rollback. The other
// nodes report the rollback to that node and to the operator.
func TestNoForkAfterRollbackThatOneNodeMissed(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	runForkSite(t, false, func(f *forkSite) {
		c, k := f.signing(3)
		time.Sleep(3 * time.Second) // followers note a head within a second
		saved := c.copyData()
		c.nodes[2].stop()
		c.signs(k, c.nodes[:2]...)
		time.Sleep(3 * time.Second)
		c.useData(saved)
		c.restart()
		for _, n := range c.nodes {
			l := n.serving()
			f.await(func() string {
				problems := l.n.reporter.status(l.ctx).Problems
				if !slices.ContainsFunc(problems, func(p string) bool { return strings.Contains(p, "it has forked") }) {
					return fmt.Sprintf("%s has the problems %q", n.name, problems)
				}
				return ""
			})
		}
		c.refuses(k, forkStalled("active", "rolled back"))
		c.rename(k)
	})
}

func TestSettingsThatMustBeEqual(t *testing.T) {
	const entry = "{match: corp.example, upstream: 'https://old.example'"
	with := func(entries string, flags ...string) *agreement {
		c := serveConfig(t, append([]string{"serve"}, flags...))
		c.Private = privateOf(entries)
		return newAgreement(c)
	}
	own := with("[" + entry + "}, secret.example]")
	for flag, others := range map[string][]*agreement{
		"":              {with("[Secret.example, "+entry+", token-file: /other}]", "--zone", "eu")},
		"private":       {with("[" + entry + "}]"), with("[" + entry + ", read: anyone}, secret.example]"), with("[{match: corp.example}, secret.example]")},
		"require-login": {with("["+entry+"}, secret.example]", "--require-login")},
		"max-size":      {with("["+entry+"}, secret.example]", "--max-size", "1GB")},
		"bucket":        {with("["+entry+"}, secret.example]", "--bucket", "s3://acme/prod")},
		"voters":        {with("["+entry+"}, secret.example]", "--voters", "5")},
	} {
		for _, other := range others {
			got := own.differences("a", []cluster.Status{{MemberView: cluster.MemberView{Name: "b"}, Settings: other.digests}, {}}) // {} is an older release
			if flag == "" && len(got) > 0 || flag != "" && (len(got) != 1 || !strings.Contains(got[0], fmt.Sprintf("%q", flag))) {
				t.Errorf("differences = %q, want %q", got, flag)
			}
		}
	}
}

// A delay is a problem only while it has lasted without a break.
func TestDelayBecomesProblem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var d delays
		late := []delay{{kind: problem.Room, cause: "late", gracePeriod: time.Hour}}
		for i, step := range []struct {
			late []delay
			want int
		}{{late, 0}, {late, 0}, {nil, 0}, {late, 0}, {late, 0}, {late, 1}, {nil, 0}} {
			d.refresh(func() []delay { return step.late })
			var got problem.List
			d.problems(t.Context(), &got)
			if len(got) != step.want {
				t.Errorf("look %d: problems = %v, want %d", i, got, step.want)
			}
			time.Sleep(40 * time.Minute)
		}
	})
}
