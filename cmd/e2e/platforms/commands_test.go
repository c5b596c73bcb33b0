//go:build platforms

package platforms

import (
	"encoding/json"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/cli"
	"modmirror/cmd/internal/config"
	"modmirror/replicate/cluster"
)

// Each command runs on Windows, against a cluster on Linux. A new command fails this test until it
// has a line here.
func TestEveryCommandWorksOnWindowsOrRefuses(t *testing.T) {
	w := newWalk(t)

	w.refusedCommands()
	w.localCommands()
	w.dataCommands()
	w.ruleCommands()
	w.developerCommands()
	w.clusterCommands()

	w.wantVisited(w.root)
}

// walk runs commands on Windows, and records which ones it has run.
type walk struct {
	*harness.Company
	windows *windows
	root    *cobra.Command
	visited map[*cobra.Command]bool
	words   *strings.Replacer // expands the variables in a command line
}

func newWalk(t *testing.T) *walk {
	s := harness.NewCompany(t, 3)
	s.Source = append(s.Source, s.KeyFlag(), s.PrivateFlag("{match: "+sdk+", uploads: true}"))
	for i, n := range s.Nodes {
		n.Name = fmt.Sprint("pod-", i) // as cluster shrink expects
	}
	s.AddPublic("lib")
	s.AddPrivate("plans")
	s.StartNodes()
	s.WaitVoters(3)

	first := s.Nodes[0]
	s.WaitTreeSize(first.Process)
	s.WantStatus(first.Process, "/example.com/lib/@v/v1.0.0.zip", http.StatusOK)

	w := &walk{Company: s, windows: newWindows(s.Site), root: cli.Root(config.Build{}),
		visited: map[*cobra.Command]bool{}}
	w.root.InitDefaultCompletionCmd()
	w.words = strings.NewReplacer(
		"$PEER", "--peer "+first.Peer+" --cluster-token-file cluster-token",
		"$UPSTREAM", "--upstream "+s.Upstream.URL(),
		"$SUMDB", "--sumdb "+s.DB.Key(),
		"$URL", first.URL)

	for _, name := range []string{"cluster-token", "modmirror.yaml"} {
		writeFile(t, w.windows.home, name, harness.ReadFile(t, filepath.Join(s.Dir, name)))
	}
	return w
}

// visit returns the arguments of a command line.
func (w *walk) visit(line string) []string {
	w.T.Helper()
	args := strings.Fields(w.words.Replace(line))
	cmd, _, err := w.root.Find(args)
	if err != nil {
		w.T.Fatalf("%s: %v", line, err)
	}

	w.visited[cmd] = true
	return args
}

func (w *walk) wantVisited(cmd *cobra.Command) {
	if !cmd.HasSubCommands() && !w.visited[cmd] {
		w.T.Errorf("%s was not run on Windows", cmd.CommandPath())
	}
	for _, sub := range cmd.Commands() {
		w.wantVisited(sub)
	}
}

// wantSuccess runs a command line that must succeed and print the given texts.
func (w *walk) wantSuccess(line string, texts ...string) (out string) {
	w.Subtest(line, func(*testing.T) {
		out = w.windows.mustRun("modmirror", w.visit(line)...)
		w.WantContains(out, texts...)
	})
	return out
}

// wantDeclined runs a command line that reaches the cluster, which has nothing to apply it to.
func (w *walk) wantDeclined(line, reason string) {
	w.Subtest(line, func(*testing.T) {
		w.WantContains(w.windows.mustFail(1, "modmirror", w.visit(line)...), reason)
	})
}

// file returns the Linux path of a file in the Windows user's directory.
func (w *walk) file(name string) string { return filepath.Join(w.windows.home, name) }

// userFiles lists the Windows user's files and directories, including the temporary ones.
func (w *walk) userFiles() (names []string) {
	err := fs.WalkDir(os.DirFS(w.windows.home), ".", func(name string, _ fs.DirEntry, err error) error {
		names = append(names, name)
		return err
	})
	if err != nil {
		w.T.Fatal(err)
	}
	return names
}

func (w *walk) refusedCommands() {
	for _, line := range []string{
		"serve $UPSTREAM $SUMDB",
		"edge $URL $SUMDB",
		"follow $URL $SUMDB",
		"cluster local",
		"cluster recover --data-dir data --reason test --yes",
		"cluster reset --data-dir data --keep-blobs --yes",
		"install setup",
		"backup copy $PEER",
		"restore copy --data-dir data",
		"restore copy --check",
	} {
		w.Subtest(line, func(t *testing.T) {
			before := w.userFiles()

			w.WantContains(w.windows.mustFail(2, "modmirror", w.visit(line)...), "needs Linux")

			if after := w.userFiles(); !slices.Equal(before, after) {
				t.Errorf("the user's files are %v, want %v", after, before)
			}
		})
	}
}

func (w *walk) localCommands() {
	w.wantSuccess("version", "windows/amd64")
	w.wantSuccess("pause")
	for _, shell := range []string{"bash", "fish", "powershell", "zsh"} {
		w.wantSuccess("completion "+shell, "modmirror")
	}

	if err := os.Symlink(built(w.T, "modmirror.exe"), w.file("copy.exe")); err != nil {
		w.T.Fatal(err)
	}
	w.wantSuccess("generate copy.exe generated")

	w.wantSuccess("cluster token --new")
	w.wantSuccess("sumdb key sum.example.org next.key", "sum.example.org+")
	w.wantSuccess("private check "+harness.CompanyHost+"/plans --config modmirror.yaml", "clients can get")
	w.wantSuccess("doctor $UPSTREAM $SUMDB --listen 127.0.0.1:0 --peer-listen 127.0.0.1:0", "0 failures")

	harness.NewAuthority(w.T, w.windows.home).Server("tls", "goproxy.example.com")
	w.wantSuccess(`init setup --name goproxy.example.com --nodes a.example.com,b.example.com,c.example.com ` +
		`--listen-cert .\tls.pem --listen-key .\tls.key --backup /backups $UPSTREAM`)
	w.wantSuccess(`config check setup\modmirror.yaml`)
	w.Subtest("the setup directory is valid on Linux", func(*testing.T) {
		w.MustRun("config", "check", w.file("setup"))
		w.WantContains(harness.ReadFile(w.T, w.file("setup/modmirror.yaml")), "/etc/modmirror/tls.key")
	})
}

func (w *walk) ruleCommands() {
	writeFile(w.T, w.windows.home, "policy.yaml", "rules:\r\n- {deny: example.com/denied, reason: suspicion}\r\n")
	writeFile(w.T, w.windows.home, "feed.yaml", "rules: [{advisories: /srv/feed.zip}]")
	w.wantSuccess("policy check feed.yaml")
	w.wantSuccess("policy test policy.yaml $PEER")
	w.wantSuccess("policy apply policy.yaml $PEER")
	w.wantSuccess("policy show $PEER", "suspicion")
	w.wantSuccess("policy history $PEER")

	w.wantSuccess("token add pipeline --read example.com $PEER")
	w.wantSuccess("token edit pipeline --read example.org $PEER", "example.org")
	w.wantSuccess("token rotate pipeline $PEER")
	w.wantSuccess("token list $PEER", "pipeline")
	w.wantSuccess("token revoke pipeline $PEER")
	w.wantSuccess("audit $PEER", "pipeline")
	w.wantSuccess("cluster audit $PEER", "pipeline")
	w.wantSuccess("requests $PEER", "all clients waited")

	w.wantSuccess("remove example.com/removed@v1.0.0 --reason licence $PEER")
	w.wantSuccess("blocks $PEER")
	w.wantSuccess("signing-key $PEER")
	w.wantSuccess("private shadowed $PEER")
	w.wantSuccess("private dismiss $PEER")
	w.wantDeclined("private adopt "+harness.CompanyHost+"/plans $PEER", "no undecided")
	w.wantDeclined("private disown "+harness.CompanyHost+"/plans $PEER", "no undecided")
}

func (w *walk) developerCommands() {
	first := w.Nodes[0]
	token := w.MustRun(w.ArgsFor(first, "token", "add", "dev", "--read", "*", "--publish", sdk)...)
	login := w.windows.command("modmirror", w.visit("login --no-browser $URL")...)
	w.ApproveLogin(login, first.Process, strings.TrimSpace(token))

	writeFile(w.T, w.windows.home, "sdk/go.mod", "module "+sdk+"\n")
	w.wantSuccess("whoami", "dev")
	w.wantSuccess("goauth")
	w.wantSuccess("status", "health")
	w.wantSuccess("publish v1.0.0 sdk --include go.mod", sdk)
	w.wantSuccess("warm example.com/lib@v1.0.0")
	w.wantSuccess("prove example.com/lib@v1.0.0 $SUMDB")
	w.wantSuccess("who example.com/lib $PEER", "example.com/lib")
	w.wantDeclined("affected $PEER", "no advisory feed")

	w.wantSuccess("waiver approve " + w.requestWaiver("v1.0.0") + " --until 14d $PEER")
	w.wantSuccess("waiver decline " + w.requestWaiver("v1.1.0") + " --reason unused $PEER")
	w.wantSuccess("waiver list $PEER")
	w.wantSuccess("logout")
}

func (w *walk) requestWaiver(version string) (id string) {
	m := w.Add("example.com/denied@" + version + "\n-- go.mod --\nmodule example.com/denied\n")
	out := w.wantSuccess("waiver request " + m.String() + " --reason fix --json")

	var waiver api.Waiver
	if err := json.Unmarshal([]byte(out), &waiver); err != nil {
		w.T.Fatalf("%v: %s", err, out)
	}
	return waiver.ID
}

func (w *walk) dataCommands() {
	first := w.Nodes[0]
	w.wantSuccess("list $PEER", "example.com/lib")
	w.wantSuccess("gc $PEER")
	w.wantSuccess("scrub $PEER")
	w.wantDeclined("wanted $PEER", "--offline")
	w.wantSuccess("debug debug.tar.gz --seconds 0 $PEER")

	w.wantSuccess("export bundle.tar example.com/lib@v1.0.0 $PEER")
	key := strings.TrimSpace(w.MustRun(w.ArgsFor(first, "signing-key")...))
	keyFile := writeFile(w.T, w.windows.home, "exporter.key", key)
	w.wantSuccess("import bundle*.tar --exporter-key exporter.key $PEER", "already")
	w.Subtest("the bundle is valid on Linux", func(*testing.T) {
		w.MustRun(w.ArgsFor(first, "import", w.file("bundle.tar"), "--exporter-key", keyFile)...)
	})

	if err := w.Upstream.WriteTree(w.file("tree")); err != nil {
		w.T.Fatal(err)
	}
	w.wantSuccess("import tree $PEER", "0 left out")

	w.MustRun(w.ArgsFor(first, "backup", w.file("backup.tar"))...)
	w.MustRun(w.ArgsFor(first, "backup", w.file("backup"))...)
	w.MustRun("restore", w.file("backup.tar"), "--data-dir", w.file("restored"), "--sumdb", w.DB.Key())
	w.wantSuccess("import backup.tar $PEER", "0 left out")
	w.wantSuccess("restore backup --list")
	w.wantSuccess("fsck --data-dir restored")
	w.wantSuccess("cluster recover --show --data-dir restored", "voter")
}

func (w *walk) clusterCommands() {
	w.wantSuccess("reload $PEER")
	w.wantSuccess("cluster status $PEER", "pod-2")
	w.wantSuccess("cluster members $PEER", "pod-2")
	w.wantSuccess("cluster finalize --yes $PEER", "nothing is left to do")
	w.wantDeclined("bucket take-over --yes $PEER", "writes no backup")
	w.wantSuccess("sumdb unbind --yes $PEER")
	w.wantDeclined("sumdb ack-fork "+w.DB.Name()+" $PEER", "no fork")
	w.wantSuccess("sumdb retire " + harness.CompanyName + " --force --yes $PEER")

	if w.WaitLeader() == w.Nodes[0] {
		w.transferTo("pod-1")
	}
	w.transferTo("pod-0")

	w.wantSuccess("cluster demote pod-2 --yes $PEER")
	w.wantSuccess("cluster promote pod-2 --yes $PEER")
	w.wantSuccess("cluster shrink pod 2 --yes $PEER")
	w.wantSuccess("cluster remove pod-1 --yes $PEER")
}

func (w *walk) transferTo(name string) {
	w.wantSuccess("cluster transfer " + name + " $PEER")
	w.WaitView(w.Nodes[0], "leader "+name, func(v cluster.View) bool { return v.NameOf(v.Leader) == name })
}
