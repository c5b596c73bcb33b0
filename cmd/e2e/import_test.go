//go:build long

package e2e

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"filippo.io/age"
	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest"
)

// The test applies the settings and commands of a page of the manual. The go command then gets its
// modules with the old go.sum, while all upstreams are down.
func TestMovePages(t *testing.T) {
	t.Parallel()
	for product, prefix := range map[string]string{"Athens": "/athens", "goproxy": ""} {
		t.Run(product, func(t *testing.T) {
			t.Parallel()
			s := newMoveSite(t)
			public, private, unused := stockOld(s, "example.com/BurntToast@v1.0.0-RC1"), stockOld(s, movePrivate+"/Plans@v1.2.0"), stockOld(s, "example.com/unused@v0.1.0")
			if product == "goproxy" {
				if err := errors.Join(os.RemoveAll(s.Store), s.Old.WriteTree(s.Store)); err != nil {
					t.Fatal(err)
				}
			}
			uncached := releaseMoved(s, movePrivate+"/new@v1.0.0")
			s.Write(s.Dir+"/src/app/go.sum", goSumOf(s, public, private))
			s.Write(s.Dir+"/src/app/go.mod", strings.ReplaceAll(fmt.Sprintf("module app\ngo 1.21\nrequire (\n%s\n%s\n%s\n)\n", public, private, uncached), "@", " "))
			_, page, _ := strings.Cut(harness.ReadDoc(t, "migrate.md"), "\n## "+product+"\n")
			page = regexp.MustCompile(`http://10\.\S+`).ReplaceAllString(page, s.Old.URL())
			page = regexp.MustCompile(`/var/lib/\S+`).ReplaceAllString(page, s.Store)
			// Git has none of the versions, so they can only come from the old proxy.
			page = strings.NewReplacer("match: "+movePrivate, "match: "+movePrivate+"/*",
				"token-file: /etc/modmirror/git-token", "git: file://"+t.TempDir()+"/{path}").Replace(page)
			blocks := regexp.MustCompile("(?s)```yaml\n(.*?)```.*?```sh\n(.*?)```").FindStringSubmatch(page)
			p := s.Start("--config", s.Write(s.Dir+"/modmirror.yaml", blocks[1]))
			sh := s.Command("sh", "-ec", blocks[2])
			sh.Env = append(sh.Env, "MODMIRROR_DATA_DIR="+s.Data, "MODMIRROR_SERVER="+p.URL)
			s.WantExit(sh, 0, "2  example.com\n", "3 to import", "3 imported", "0 left out", "1 confirmed", "1 fetched, 2 already stored, 0 failed")
			if s.UpstreamRequests(movePrivate) > 0 || s.UpstreamRequests("/lookup/") != 2 {
				t.Errorf("the public upstream was asked %v, want one lookup for each public version", s.Upstream.Requests())
			}
			s.Upstream.Down(true)
			s.Old.Down(true)
			wantStored(s, p, public, private, unused, uncached)
			ci := s.Command("go", "-C", "src/app", "mod", "download")
			ci.Env = append(ci.Env, "GOPROXY="+p.URL+prefix, "GOSUMDB="+s.DB.Key(), "GONOSUMDB="+movePrivate, "GOFLAGS=-modcacherw", "GOTOOLCHAIN=local", "GO_TELEMETRY_CHILD=2")
			s.WantExit(ci, 0)
			s.WantExit(s.ImportCommand(s.Dir+"/go/pkg/mod"), 0, "a module cache", "3 already stored")
		})
	}
}

// The first command of the guide writes settings that ask the old proxy before git.
func TestMoveBeginsWithInit(t *testing.T) {
	t.Parallel()
	s := newMoveSite(t)
	s.Write(s.Dir+"/git-token", "secret\n")
	harness.NewAuthority(t, s.Dir).Issue("tls", time.Now().Add(time.Hour))
	command := harness.CodeFence.FindStringSubmatch(harness.ReadDoc(t, "migrate.md"))[1]
	command = strings.NewReplacer("tls.crt", "tls.pem", "goproxy.example.com", "localhost").Replace(command)
	s.WantExit(s.Command("sh", "-ec", command+"cat modmirror-setup/modmirror.yaml"), 0,
		"Clients will use https://localhost:3000.", "token-file: /etc/modmirror/git-token", "    old-proxy:\n")
}

func TestImportOfDamagedStore(t *testing.T) {
	t.Parallel()
	s := newMoveSite(t)
	var left []module.Version
	want := []string{"5 imported", "go.mod without a zip: 1"}
	bad := func(kind, name string) module.Version {
		mv := stockOld(s, name+"@v1.0.0")
		left, want = append(left, mv), append(want, fmt.Sprintf("%-10s %s: ", kind, mv))
		return mv
	}
	alter := func(mv module.Version) module.Version {
		s.Write(s.File(mv, artifact.Zip), string(mirrortest.Zip(mv, map[string]string{"go.mod": string(s.Old.Artifact(mv, artifact.Mod)), "x.go": "package x\n"})))
		return mv
	}
	noInfo, noZip, folded := stockOld(s, "example.com/noinfo@v1.0.0"), stockOld(s, "example.com/nozip@v1.0.0"), stockOld(s, "example.com/Folded@v1.0.0")
	disputed, early, absent := stockOld(s, movePrivate+"/disputed@v1.0.0"), alter(stockOld(s, movePrivate+"/early@v1.0.0")), releaseMoved(s, movePrivate+"/absent@v1.0.0")
	removed := stockOld(s, "example.com/removed@v1.0.0")
	alter(bad("invalid", "example.com/altered"))
	s.Write(s.File(bad("invalid", movePrivate+"/othermod"), artifact.Mod), "module "+movePrivate+"/othermod\n\ngo 1.22\n")
	rebuilt := alter(bad("differs", movePrivate+"/rebuilt"))
	s.Write(s.Store+"/example.com/unknown/v1.0.0/go.mod", "module example.com/unknown\n")
	if err := errors.Join(
		os.Truncate(s.File(noInfo, artifact.Info), 5),
		os.Remove(s.File(noZip, artifact.Zip)),
		os.Rename(s.Store+"/example.com/Folded", s.Store+"/example.com/folded"),
		os.MkdirAll(s.Store+"/example.com/empty/v1.0.0", 0o755),
		os.Truncate(s.File(bad("invalid", "example.com/halfzip"), artifact.Zip), 100),
		os.Truncate(s.File(bad("invalid", "example.com/emptymod"), artifact.Mod), 0),
		os.Truncate(s.File(bad("invalid", movePrivate+"/halfzip"), artifact.Zip), 100),
		os.Truncate(s.File(bad("incomplete", movePrivate+"/halfmod"), artifact.Mod), 36),
		os.Remove(s.File(bad("incomplete", movePrivate+"/nozip"), artifact.Zip)),
	); err != nil {
		t.Fatal(err)
	}
	sums := "\ufeff<<<<<<< HEAD\n" + disputed.Path + " v1.0.0 " + artifact.ModSum(nil) + "\n=======\n" + goSumOf(s, disputed) + ">>>>>>> main\n" + goSumOf(s, rebuilt, absent)
	pinned, half := stockOld(s, movePrivate+"/pinnedhalf@v1.0.0"), "module "+movePrivate+"/pinnedhalf"
	s.Write(s.File(pinned, artifact.Mod), half)
	sums += pinned.Path + " v1.0.0/go.mod " + artifact.ModSum([]byte(half)) + "\n"
	s.Write(s.Dir+"/go.sum", strings.ReplaceAll(sums, "\n", "\r\n"))
	p := s.Start(moveConfig(s, ", read: anyone")...)
	s.WaitStatus(p, "/"+early.Path+"/@v/v1.0.0.zip", 200)
	s.WantExit(s.Command(s.Bin, "remove", removed.String(), "--reason", "malware", "--data-dir", s.Data), 0)

	s.WantExit(s.ImportCommand("store", "--go-sum", "go.sum", "--dry-run", "--json"), 1, `"differs": 3`,
		`"dryRun": true`)
	s.WantStatus(p, storedPath(disputed, artifact.Mod), 404)
	if n := s.UpstreamRequests("/lookup/"); n > 0 {
		t.Errorf("the dry run caused %d lookups", n)
	}
	s.WantExit(s.ImportCommand("store", "--go-sum", "go.sum"), 1, append(want, "unknown    example.com/unknown@", "incomplete example.com/empty@",
		"refused    "+removed.String(), "go.sum:2 has", "differs    "+early.String(), "missing    "+absent.String())...)
	wantStored(s, p, noInfo, folded, disputed, early)
	s.WantStatus(p, storedPath(pinned, artifact.Mod), 200)
	for _, mv := range left {
		for k := artifact.Info; k <= artifact.Zip; k++ {
			s.WantStatus(p, storedPath(mv, k), 404)
		}
	}
	s.MustStop(p)
	s.WantCleanFsck()
}

func TestImportResumesAfterKill(t *testing.T) {
	t.Parallel()
	s := newMoveSite(t)
	all := []module.Version{stockOld(s, "example.com/a@v1.0.0"), stockOld(s, "example.com/b@v1.0.0"), stockOld(s, "example.com/c@v1.0.0")}
	p := s.Start()
	first := s.ImportCommand("store", "--jobs", "1")
	s.Upstream.Mount("/sumdb/"+harness.DatabaseName, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.Contains(r.URL.Path, all[1].Path) {
			p.Kill()
		}
		s.DB.ServeHTTP(w, r)
	}))
	if err := first.Start(); err != nil {
		t.Fatal(err)
	}
	go func() {
		<-p.Exited
		_ = first.Process.Kill() // it may have ended
	}()
	if first.Wait() == nil {
		t.Fatal("the import succeeded without a node")
	}
	again := s.Start()
	s.WantExit(s.ImportCommand("store"), 0, "2 imported", "1 already stored")
	wantStored(s, again, all...)
	s.MustStop(again)
	s.WantCleanFsck()
}

func TestImportOfURLAndBackup(t *testing.T) {
	t.Parallel()
	s := newMoveSite(t)
	all := []module.Version{releaseMoved(s, "example.com/A@v1.0.0"), releaseMoved(s, movePrivate+"/b@v1.1.0"), releaseMoved(s, movePrivate+"/b@v1.0.0")}
	config := moveConfig(s, ", read: anyone")
	p := s.Start(config...)
	s.WantExit(s.ImportCommand(s.Old.URL()), 1, "name them with --go-sum")
	s.WantExit(s.ImportCommand(s.Old.URL(), "--go-sum", s.Write(s.Dir+"/go.sum", goSumOf(s, all[:2]...))), 0,
		"3 imported")
	for _, to := range []string{"backup", "backup.tar"} {
		s.WantExit(s.Command(s.Bin, "backup", to, "--data-dir", s.Data), 0)
	}
	id, err := age.GenerateHybridIdentity()
	if err != nil {
		t.Fatal(err)
	}
	for _, to := range []string{"sealed", "sealed.tar"} {
		s.WantExit(s.Command(s.Bin, "backup", to, "--data-dir", s.Data, "--recipient", id.Recipient().String()), 0)
	}
	p.Kill()

	s.Data = filepath.Join(s.Dir, "second")
	p = s.Start()
	s.WantExit(s.ImportCommand("backup"), 1, "1 imported", "refused: 2", "private in the source")
	if s.UpstreamRequests(movePrivate) > 0 {
		t.Error("a private module of the backup was named to the checksum database")
	}
	p.Kill()
	p = s.Start(config...)
	key := s.Write(s.Dir+"/key", id.String()+"\n")
	s.WantExit(s.ImportCommand("sealed", "--identity", key, "--dry-run"), 0, "2 to import")
	s.WantExit(s.ImportCommand("backup.tar", "--dry-run"), 0, "2 to import")
	s.WantExit(s.ImportCommand("sealed.tar", "--identity", key), 0, "2 imported", "1 already stored")
	wantStored(s, p, all...)
}

func TestImportKeepsPrivateNames(t *testing.T) {
	t.Parallel()
	s := newMoveSite(t)
	stockOld(s, "a.example/secret@v1.0.0")
	stockOld(s, "b.example/secret@v1.0.0")
	s.Write(s.Store+"/athens.old/"+movePrivate+"/secret/v1.0.0/go.mod", "")
	s.Start(moveConfig(s, "")...)
	cmd := s.ImportCommand("store")
	cmd.Env = append(cmd.Env, "GOENV="+s.Write(s.Dir+"/goenv", "GOPRIVATE=a.example\r\n"), "ATHENS_GONOSUM_PATTERNS=b.example/*")
	s.WantExit(cmd, 1, "refused: 3", "it matches your GONOSUMDB", "root directory")
	if s.UpstreamRequests("secret") > 0 {
		t.Errorf("the public upstream was asked %v", s.Upstream.Requests())
	}
	again := s.ImportCommand("store")
	again.Env = append(cmd.Env, "GONOSUMDB=none")
	s.WantExit(again, 1, "2 imported", "refused: 1")
}
