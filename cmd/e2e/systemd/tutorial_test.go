//go:build systemd

package systemd

import (
	"regexp"
	"runtime"
	"strings"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/mirrortest/poll"
)

// step is a command of the tutorial, and the output that the page shows.
type step struct{ machine, command, output string }

var (
	consoleBlock = regexp.MustCompile("(?ms)^```console\n(.*?)^```$")
	prompt       = regexp.MustCompile(`^(\w+)[#$] (.*)`)
)

func readSteps(t *testing.T, page string) (steps []step) {
	blocks := consoleBlock.FindAllStringSubmatch(page, -1)
	if all := len(harness.CodeFence.FindAllString(page, -1)); all != len(blocks) {
		t.Fatalf("the page has %d blocks of code, and only %d are run", all, len(blocks))
	}
	for _, block := range blocks {
		for line := range strings.Lines(strings.ReplaceAll(block[1], "\\\n", " ")) {
			if m := prompt.FindStringSubmatch(line); m != nil {
				steps = append(steps, step{machine: m[1], command: strings.ReplaceAll(m[2], "amd64", runtime.GOARCH)})
			} else {
				steps[len(steps)-1].output += line
			}
		}
	}
	return steps
}

// copied matches the random values that the reader meets again, or copies into a later command.
var copied = []*regexp.Regexp{
	regexp.MustCompile(`\b[A-Z2-7]{26}\b`), // the cluster id
	regexp.MustCompile(`mmt_\w+`),          // a token
}

// varying matches the parts of an output that differ from run to run.
var varying = regexp.MustCompile(strings.Join([]string{
	`\d{4}-?\d\d-?\d\d([T ]\d\d:?\d\d(:?\d\d(\.\d+)?)?(Z| UTC)?)?`, // a time
	`\b[\d.]+ ?(µs|ms|s|[kMGT]?B)(/s)?\b`,                          // a duration or a size
	`\b(term|entry|request id:) [\w-]+`,
	`:3001 .* \d+\.\d+\.\d+\S*\+\S+`, // the counters in a row of cluster status
	`\b\d+\.\d+\.\d+(-\w+)?\+[\w.]+`, // a version of modmirror
}, "|"))

// matches reports whether got is the output that the page shows. A line "…" stands for any lines.
func matches(shown, got string) bool {
	normalize := func(text string) (lines []string) {
		for line := range strings.Lines(varying.ReplaceAllString(strings.TrimSpace(text), "*")) {
			lines = append(lines, strings.Join(strings.Fields(line), " ")+"\n")
		}
		return lines
	}
	pattern := strings.ReplaceAll(regexp.QuoteMeta(strings.Join(normalize(shown), "")), "…\n", `(.*\n)*`)
	return regexp.MustCompile(`\A` + pattern + `\z`).MatchString(strings.Join(normalize(got), ""))
}

// reader types the commands of the page, with its own random values in place of the page's.
type reader struct {
	t        *testing.T
	machines map[string]*machine
	values   map[string]string // by the value on the page
}

func (r *reader) own(text string) string {
	for shown, own := range r.values {
		text = strings.ReplaceAll(text, shown, own)
	}
	return text
}

// try runs a step once. It must succeed, unless the page shows a refusal.
func (r *reader) try(s step) (out string, ok bool) {
	m, dir := r.machines[s.machine], "/root"
	if s.machine == "ci" {
		dir = "/root/app"
	}
	out, err := m.s.docker("exec", "-w", dir, m.id, "sh", "-c", "exec 2>&1; "+r.own(s.command))
	for _, value := range copied {
		if shown, own := value.FindString(s.output), value.FindString(out); shown != "" && r.values[shown] == "" {
			r.values[shown] = own
		}
	}
	return out, (err != nil) == strings.Contains(s.output, "403 Forbidden") && matches(r.own(s.output), out)
}

// report matches the commands that change nothing, and whose output settles within seconds.
var report = regexp.MustCompile(` (status|doctor)$`)

func (r *reader) follow(s step) {
	out, ok := r.try(s)
	if !ok && report.MatchString(s.command) {
		r.t.Logf("before the cluster has settled:\n%s", out)
		ok = poll.WaitUntil(30*time.Second, func() bool { out, ok = r.try(s); return ok })
	}
	if !ok {
		r.t.Fatalf("%s has the wrong exit code or output:\n%s\nThe page shows:\n%s", s.command, out, r.own(s.output))
	}
}

// byHand matches a second command in a line, a restart, and ways to make a file.
var byHand = regexp.MustCompile(`[;|&<>]|\$\(|\b(systemctl|kill|reboot|sed|tee|cp|vi|nano)\b`)

// notByHand removes the exceptions to byHand: the first start and its end, and a client's settings.
var notByHand = strings.NewReplacer("systemctl enable --now modmirror", "", "systemctl stop modmirror", "",
	">> ~/.netrc", "", "$(go env GONOSUMDB)", "")

// followAll follows a part of the page, which may have at most limit commands.
func (r *reader) followAll(part string, limit int) {
	steps := readSteps(r.t, part)
	if len(steps) == 0 || len(steps) > limit {
		r.t.Fatalf("a part of the tutorial has %d commands, want 1 to %d", len(steps), limit)
	}

	for _, s := range steps {
		if byHand.MatchString(notByHand.Replace(s.command)) {
			r.t.Errorf("%s is not one command, restarts a service, or makes a file by hand", s.command)
		}
		r.follow(s)
		if strings.HasPrefix(s.command, "modmirror install") { // it returns only when the node has joined
			r.machines[s.machine].run("systemctl show -p StatusText modmirror", "=serving")
		}
	}
}

// The tutorial serves a client after 5 commands. With 20 more and one restart, the same mirror is
// in production. Its cluster then gets through the later tasks of an operator.
func TestSystemdTutorial(t *testing.T) {
	t.Parallel()
	start, growth, _ := strings.Cut(harness.ReadDoc(t, "tutorial.md"), "\n## Add HTTPS")
	c := newCompany(t)
	a := c.machines["a"]
	r := &reader{t, c.machines, map[string]string{"192.0.2.10": a.address}}
	c.machines["ci"].run("go env -w GOSUMDB=" + c.DB.Key()) // in place of sum.golang.org

	r.followAll(start, 5)
	id := a.run(`modmirror status | awk '$1 == "cluster" {print $2}'`)
	r.followAll(growth, 20)

	for name, starts := range map[string]string{"a": "2", "b": "1", "c": "1"} {
		m := r.machines[name]
		m.run("systemctl is-enabled modmirror; systemctl show -p NRestarts modmirror", "^NRestarts=0$")
		m.run("journalctl --sync; journalctl -u modmirror -o cat | grep -c '^Starting modmirror'", `\A`+starts+`\z`)
		m.run("cd /etc/modmirror; stat -c '%n %a %U:%G' *", "^cluster-token 600 root:root$",
			"^modmirror.yaml 640 root:modmirror$", "^tls.key 640 root:modmirror$", "^git-token 640 root:modmirror$")
		m.run(`grep -c '^  - .*:3001$' /etc/modmirror/modmirror.yaml`, `\A3\z`)
		m.run("cat modmirror-setup/cluster-id; modmirror policy history", "^"+id+"$", `^VERSION.*\n1 .*\z`)
		m.run("curl -fsS -o /dev/null --connect-to ::localhost: " +
			"https://goproxy.example.com:3000/cached-only/rsc.io/quote/@v/v1.5.2.zip")
	}

	c.dayTwo()
}
