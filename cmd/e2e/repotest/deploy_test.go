package repotest

import (
	"encoding/json"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"
	"go.yaml.in/yaml/v3"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/cli"
	"modmirror/cmd/internal/config"
)

// serveConfig returns the configuration that `modmirror serve` reads from args. It starts nothing.
func serveConfig(t *testing.T, args []string) config.Node {
	t.Helper()
	if len(args) == 0 || args[0] != "serve" {
		t.Fatalf("the command line is %q, want one of serve", args)
	}
	var c config.Node
	cmd := &cobra.Command{Use: "serve"}
	c.Flags(cmd.Flags())
	if err := cmd.ParseFlags(args[1:]); err != nil {
		t.Fatalf("%q: %v", args, err)
	}
	if rest := cmd.Flags().Args(); len(rest) > 0 {
		t.Fatalf("%q: serve takes no arguments, these are left: %q", args, rest)
	}
	if err := c.Validate(); err != nil {
		t.Fatalf("%q: %v", args, err)
	}
	return c
}

func TestDeployCompose(t *testing.T) {
	var file struct {
		Services map[string]struct {
			Hostname    string
			Command     []string
			Environment map[string]string
			Secrets     []string
			Grace       time.Duration `yaml:"stop_grace_period"`
		}
	}
	if err := yaml.Unmarshal([]byte(harness.ReadDeploy(t, "docker-compose.yml")), &file); err != nil {
		t.Fatal(err)
	}
	if len(file.Services) != 3 {
		t.Errorf("%d services, want 3", len(file.Services))
	}
	for name, s := range file.Services {
		args := s.Command
		for v, value := range s.Environment {
			wantSettings(t, v+"="+value)
			if v == config.Variable("cluster-token-file") {
				args = append(args, "--cluster-token-file="+value)
			}
		}
		c := serveConfig(t, args)
		wantTimeToDrain(t, c, s.Grace)
		if c.Cluster.Expect != 3 || len(c.Cluster.Join) != 3 || !slices.Contains(c.Cluster.Join, s.Hostname+config.ClusterPeerListen) || s.Hostname != name {
			t.Errorf("%s (%s): --bootstrap-expect %d --join %q: want three with this one among them", name, s.Hostname, c.Cluster.Expect, c.Cluster.Join)
		}
		if len(s.Secrets) != 1 || c.Cluster.TokenFile != "/run/secrets/"+s.Secrets[0] {
			t.Errorf("%s: --cluster-token-file %s, the secrets are %q", name, c.Cluster.TokenFile, s.Secrets)
		}
	}
}

// wantTimeToDrain fails the test if a restart cuts slow downloads, or kills the node before it has handed over the leadership.
func wantTimeToDrain(t *testing.T, c config.Node, grace time.Duration) {
	t.Helper()
	if least := c.DrainDelay + c.DrainTime + 5*time.Second; c.DrainTime < 5*time.Minute || grace <= least {
		t.Errorf("--drain-timeout %v, killed after %v; want at least 5m, and more than %v", c.DrainTime, grace, least)
	}
}

// wantSettings fails the test for variables that no command reads.
func wantSettings(t *testing.T, environ ...string) {
	t.Helper()
	for _, name := range cli.UnknownVariables(cli.Root(config.Build{Version: "devel"}), environ) {
		t.Errorf("%s is no setting of any command", name)
	}
}

func TestDeployDockerfile(t *testing.T) {
	file := harness.ReadDeploy(t, "Dockerfile")
	var health []string
	for line := range strings.Lines(file) {
		verb, rest, _ := strings.Cut(strings.TrimSpace(line), " ")
		switch verb {
		case "ENV":
			wantSettings(t, strings.Fields(rest)...)
		case "HEALTHCHECK":
			_, args, _ := strings.Cut(rest, "CMD ")
			if err := json.Unmarshal([]byte(args), &health); err != nil {
				t.Fatalf("%s: %v", line, err)
			}
		}
	}
	if len(health) < 2 || health[0] != "/modmirror" {
		t.Fatalf("HEALTHCHECK runs %q, want /modmirror", health)
	}
	cmd, rest, err := cli.Root(config.Build{Version: "devel"}).Find(health[1:])
	if err != nil || cmd.Name() != "status" {
		t.Fatalf("HEALTHCHECK runs %q: %v", health, err)
	}
	if err := cmd.ParseFlags(rest); err != nil {
		t.Errorf("HEALTHCHECK runs %q: %v", health, err)
	}
}

func TestDeployKubernetes(t *testing.T) {
	type workload struct {
		Kind string
		Spec struct {
			Template struct {
				Spec struct {
					EnableServiceLinks *bool `yaml:"enableServiceLinks"`
					Grace              int   `yaml:"terminationGracePeriodSeconds"`
					Containers         []struct {
						Args []string
						Env  []struct{ Name string }
					}
				}
			}
		}
	}
	dec := yaml.NewDecoder(strings.NewReader(harness.ReadDeploy(t, "kubernetes/modmirror.yaml")))
	for {
		var w workload
		if err := dec.Decode(&w); err != nil {
			t.Fatalf("no StatefulSet: %v", err)
		}
		if w.Kind != "StatefulSet" {
			continue
		}
		pod := w.Spec.Template.Spec
		if pod.EnableServiceLinks == nil || *pod.EnableServiceLinks {
			t.Error("enableServiceLinks: the service modmirror makes variables that look like settings")
		}
		values := map[string]string{"POD_NAME": "modmirror-0", "POD_NAMESPACE": "default"}
		var args []string
		for _, a := range pod.Containers[0].Args {
			args = append(args, regexp.MustCompile(`\$\((\w+)\)`).ReplaceAllStringFunc(a, func(v string) string {
				name := v[2 : len(v)-1]
				if !slices.Contains(pod.Containers[0].Env, struct{ Name string }{name}) || values[name] == "" {
					t.Errorf("%s: %s is not defined", a, name)
				}
				return values[name]
			}))
		}
		c := serveConfig(t, args)
		if got, want := c.Cluster.Advertise, "modmirror-0.modmirror-peers.default.svc:3001"; got != want {
			t.Errorf("--advertise=%s, want %s", got, want)
		}
		wantTimeToDrain(t, c, time.Duration(pod.Grace)*time.Second)
		return
	}
}

// The balancer files keep the settings that proved necessary. `make slow` and `make systemd` run
// the real balancers.
func TestDeployBalancers(t *testing.T) {
	comment := regexp.MustCompile(`#.*`)
	nginx := comment.ReplaceAllString(harness.ReadDeploy(t, "balancer/nginx.conf"), "")
	first, again, _ := strings.Cut(nginx, "location @again {")
	if strings.Contains(first, "http_503") || !strings.Contains(first, "proxy_next_upstream error timeout;") {
		t.Error("nginx.conf takes out nodes for saying 503 to new versions")
	}
	if !strings.Contains(again, "proxy_next_upstream error timeout http_503;") || !strings.Contains(again, "http://modmirror-again;") || strings.Count(nginx, ":3000 max_fails=0;") != 3 {
		t.Error("nginx.conf does not ask another node after a 503, or takes out nodes for it")
	}
	if !strings.Contains(again, "proxy_intercept_errors off;") {
		t.Error("nginx.conf has its own page in place of the reason that a node gives")
	}
	haproxy := comment.ReplaceAllString(harness.ReadDeploy(t, "balancer/haproxy.cfg"), "")
	if !strings.Contains(haproxy, "option forwardfor") || !strings.Contains(nginx, "X-Forwarded-For $proxy_add_x_forwarded_for;") {
		t.Error("a balancer does not add the client's address, which --trusted-proxies relies on")
	}
	if strings.Contains(haproxy, "shutdown-sessions") {
		t.Error("haproxy.cfg cuts the answers of a node that drains")
	}
	m := regexp.MustCompile(`check inter (\d+)ms fall (\d+)`).FindStringSubmatch(haproxy)
	if m == nil {
		t.Fatal("haproxy.cfg checks no node")
	}
	inter, err1 := strconv.Atoi(m[1])
	fall, err2 := strconv.Atoi(m[2])
	noticed := time.Duration(inter*fall) * time.Millisecond
	if err1 != nil || err2 != nil || noticed >= serveConfig(t, []string{"serve"}).DrainDelay {
		t.Errorf("HAProxy takes %v to notice that a node drains, which has closed its port by then", noticed)
	}
}

var (
	flagName        = regexp.MustCompile(`(?:^|[^-\w])--([a-z][a-z-]*[a-z])`)
	commandLine     = regexp.MustCompile("modmirror ([^`|;&)\"\n]*)")
	otherTool       = regexp.MustCompile(`(?m)^(?:go|curl|docker|docker-compose|kubectl|journalctl|systemctl|certbot|cat|chown|RUN) (.*[/(](modmirror .*))?.*$`) // also captures a modmirror command in the line
	otherToolInLine = regexp.MustCompile("(?:\\| |`)(?:curl|kubectl|systemctl|useradd|install\\.sh) [^`\n]*")
	placeholder     = regexp.MustCompile(`^[a-z]+$`)
)

// commandOf returns the command that the words after modmirror begin with.
func commandOf(words string) *cobra.Command {
	cmd := cli.Root(config.Build{Version: "devel"})
	for _, w := range strings.Fields(words) {
		if !placeholder.MatchString(w) {
			break
		}
		i := slices.IndexFunc(cmd.Commands(), func(c *cobra.Command) bool { return c.Name() == w })
		if i < 0 {
			break
		}
		cmd = cmd.Commands()[i]
	}
	return cmd
}

// unknownFlags returns the flags in text that do not exist. A flag in a command line must belong to
// that command. Any other flag must belong to serve, or to a command that the same paragraph names.
func unknownFlags(text string) (unknown []string) {
	serve := commandOf("serve")
	text = strings.ReplaceAll(text, "\\\n", " ")
	for paragraph := range strings.SplitSeq(text, "\n\n") {
		near := []*cobra.Command{serve}
		rest := commandLine.ReplaceAllStringFunc(paragraph, func(line string) string {
			cmd := commandOf(strings.TrimPrefix(line, "modmirror "))
			if !cmd.HasParent() { // the text names the program, not a command
				return line
			}
			cmd.InitDefaultHelpFlag()
			near = append(near, cmd)
			near = append(near, cmd.Commands()...)
			for _, m := range flagName.FindAllStringSubmatch(line, -1) {
				if cmd.Flags().Lookup(m[1]) == nil {
					unknown = append(unknown, "--"+m[1]+" of "+cmd.CommandPath())
				}
			}
			return ""
		})
		for _, m := range flagName.FindAllStringSubmatch(rest, -1) {
			if !slices.ContainsFunc(near, func(c *cobra.Command) bool { return c.Flags().Lookup(m[1]) != nil }) {
				unknown = append(unknown, "--"+m[1])
			}
		}
	}
	return unknown
}

func TestUnknownFlags(t *testing.T) {
	for text, want := range map[string][]string{
		"modmirror serve --listen :3000 \\\n    --joined x":     {"--joined of modmirror serve"},
		"`modmirror cluster remove OLD --yes`, `--drain-delay`": nil,
		"`modmirror cluster remove OLD --join x`":               {"--join of modmirror cluster remove"},
		"`--peer x`": {"--peer"},
		"`modmirror cluster …` commands speak with `--peer x`":     nil,
		"modmirror cluster token --new > f && chmod --xy":          {"--xy"},
		"      - --advertise=$(POD_NAME):3001\n      - --advert=x": {"--advert"},
	} {
		if got := unknownFlags(text); !slices.Equal(got, want) {
			t.Errorf("unknownFlags(%q) = %q, want %q", text, got, want)
		}
	}
}

// Every flag that deploy and the pages for operators name exists.
func TestFlagsInDeployAndDocs(t *testing.T) {
	var files []string
	for _, page := range []string{"cluster", "install", "clients-and-balancers", "troubleshooting", "security"} {
		files = append(files, filepath.Join("../../../docs", page+".md"))
	}
	err := filepath.WalkDir(harness.DeployDir, func(path string, d fs.DirEntry, err error) error {
		if err == nil && (d.Name() == "helm" || d.Name() == "package") { // make chart and make systemd run their command lines
			return fs.SkipDir
		}
		if err == nil && d.Type().IsRegular() && d.Name() != "Dockerfile" { // the Dockerfile has flags of other tools
			files = append(files, path)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	found := 0
	for _, file := range files {
		b, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		found += len(flagName.FindAllString(string(b), -1))
		text := regexp.MustCompile(`(?m)^#\t`).ReplaceAllString(string(b), "")
		text = otherToolInLine.ReplaceAllString(otherTool.ReplaceAllString(text, "$2"), "")
		for _, flag := range unknownFlags(text) {
			t.Errorf("%s: there is no %s", file, flag)
		}
	}
	if found < 50 {
		t.Errorf("only %d flags found: the files are elsewhere", found)
	}
}
