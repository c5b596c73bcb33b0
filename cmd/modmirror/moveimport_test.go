package main

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"filippo.io/age"
	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest"
)

// After the settings and commands of a page, the go command gets its modules with the old go.sum, while all upstreams are down.
func TestMovePages(t *testing.T) {
	t.Parallel()
	for product, prefix := range map[string]string{"athens": "/athens", "goproxy": ""} {
		t.Run(product, func(t *testing.T) {
			t.Parallel()
			s := newMoveSite(t)
			public, private, unused := s.stock("example.com/BurntToast@v1.0.0-RC1"), s.stock(movePrivate+"/Plans@v1.2.0"), s.stock("example.com/unused@v0.1.0")
			if product == "goproxy" {
				if err := errors.Join(os.RemoveAll(s.store), s.old.WriteTree(s.store)); err != nil {
					t.Fatal(err)
				}
			}
			uncached := s.release(movePrivate + "/new@v1.0.0")
			s.write(s.dir+"/src/app/go.sum", s.goSum(public, private))
			s.write(s.dir+"/src/app/go.mod", strings.ReplaceAll(fmt.Sprintf("module app\ngo 1.21\nrequire (\n%s\n%s\n%s\n)\n", public, private, uncached), "@", " "))
			page, err := os.ReadFile("../../docs/move-" + product + ".md")
			if err != nil {
				t.Fatal(err)
			}
			page = regexp.MustCompile(`http://10\.\S+`).ReplaceAll(page, []byte(s.old.URL()))
			page = regexp.MustCompile(`/var/lib/\S+`).ReplaceAll(page, []byte(s.store))
			blocks := regexp.MustCompile("(?s)```yaml\n(.*?)```.*```sh\n(.*?)```").FindStringSubmatch(string(page))
			p := s.start("--config", s.write(s.dir+"/modmirror.yaml", blocks[1]))
			sh := s.program("sh", "-ec", blocks[2])
			sh.Env = append(sh.Env, "MODMIRROR_DATA_DIR="+s.data, "MODMIRROR_SERVER="+p.url)
			s.prints(sh, 0, "2  example.com\n", "3 to import", "3 imported", "0 left out", "1 confirmed", "1 fetched, 2 already stored, 0 failed")
			if s.asked(movePrivate) > 0 || s.asked("/lookup/") != 2 {
				t.Errorf("the public upstream was asked %v, want one lookup for each public version", s.up.Requests())
			}
			s.up.Down(true)
			s.old.Down(true)
			s.holds(p, public, private, unused, uncached)
			ci := s.program("go", "-C", "src/app", "mod", "download")
			ci.Env = append(ci.Env, "GOPROXY="+p.url+prefix, "GOSUMDB="+s.db.Key(), "GONOSUMDB="+movePrivate, "GOFLAGS=-modcacherw", "GOTOOLCHAIN=local", "GO_TELEMETRY_CHILD=2")
			s.prints(ci, 0)
			s.prints(s.importing(s.dir+"/go/pkg/mod"), 0, "a module cache", "3 already stored")
		})
	}
}

func TestImportOfDamagedStore(t *testing.T) {
	t.Parallel()
	s := newMoveSite(t)
	var left []module.Version
	want := []string{"5 imported", "go.mod without a zip: 1"}
	bad := func(kind, name string) module.Version {
		mv := s.stock(name + "@v1.0.0")
		left, want = append(left, mv), append(want, fmt.Sprintf("%-10s %s: ", kind, mv))
		return mv
	}
	alter := func(mv module.Version) module.Version {
		s.write(s.file(mv, artifact.Zip), string(mirrortest.Zip(mv, map[string]string{"go.mod": string(s.old.Artifact(mv, artifact.Mod)), "x.go": "package x\n"})))
		return mv
	}
	noInfo, noZip, folded := s.stock("example.com/noinfo@v1.0.0"), s.stock("example.com/nozip@v1.0.0"), s.stock("example.com/Folded@v1.0.0")
	disputed, early, absent := s.stock(movePrivate+"/disputed@v1.0.0"), alter(s.stock(movePrivate+"/early@v1.0.0")), s.release(movePrivate+"/absent@v1.0.0")
	removed := s.stock("example.com/removed@v1.0.0")
	alter(bad("invalid", "example.com/altered"))
	s.write(s.file(bad("invalid", movePrivate+"/othermod"), artifact.Mod), "module "+movePrivate+"/othermod\n\ngo 1.22\n")
	rebuilt := alter(bad("differs", movePrivate+"/rebuilt"))
	s.write(s.store+"/example.com/unknown/v1.0.0/go.mod", "module example.com/unknown\n")
	if err := errors.Join(
		os.Truncate(s.file(noInfo, artifact.Info), 5),
		os.Remove(s.file(noZip, artifact.Zip)),
		os.Rename(s.store+"/example.com/Folded", s.store+"/example.com/folded"),
		os.MkdirAll(s.store+"/example.com/empty/v1.0.0", 0o755),
		os.Truncate(s.file(bad("invalid", "example.com/halfzip"), artifact.Zip), 100),
		os.Truncate(s.file(bad("invalid", "example.com/emptymod"), artifact.Mod), 0),
		os.Truncate(s.file(bad("invalid", movePrivate+"/halfzip"), artifact.Zip), 100),
		os.Truncate(s.file(bad("incomplete", movePrivate+"/halfmod"), artifact.Mod), 36),
		os.Remove(s.file(bad("incomplete", movePrivate+"/nozip"), artifact.Zip)),
	); err != nil {
		t.Fatal(err)
	}
	sums := "\ufeff<<<<<<< HEAD\n" + disputed.Path + " v1.0.0 " + artifact.ModSum(nil) + "\n=======\n" + s.goSum(disputed) + ">>>>>>> main\n" + s.goSum(rebuilt, absent)
	pinned, half := s.stock(movePrivate+"/pinnedhalf@v1.0.0"), "module "+movePrivate+"/pinnedhalf"
	s.write(s.file(pinned, artifact.Mod), half)
	sums += pinned.Path + " v1.0.0/go.mod " + artifact.ModSum([]byte(half)) + "\n"
	s.write(s.dir+"/go.sum", strings.ReplaceAll(sums, "\n", "\r\n"))
	p := s.start(s.config(", read: anyone")...)
	s.becomes(p, "/"+early.Path+"/@v/v1.0.0.zip", 200)
	s.prints(s.program(s.bin, "remove", removed.String(), "--reason", "malware", "--data-dir", s.data), 0)

	s.prints(s.importing("store", "--go-sum", "go.sum", "--dry-run", "--json"), 1, `"differs": 3`, `"dryRun": true`)
	s.want(p, storedPath(disputed, artifact.Mod), 404)
	if n := s.asked("/lookup/"); n > 0 {
		t.Errorf("the dry run caused %d lookups", n)
	}
	s.prints(s.importing("store", "--go-sum", "go.sum"), 1, append(want, "unknown    example.com/unknown@", "incomplete example.com/empty@",
		"refused    "+removed.String(), "go.sum:2 has", "differs    "+early.String(), "missing    "+absent.String())...)
	s.holds(p, noInfo, folded, disputed, early)
	s.want(p, storedPath(pinned, artifact.Mod), 200)
	for _, mv := range left {
		for k := artifact.Info; k <= artifact.Zip; k++ {
			s.want(p, storedPath(mv, k), 404)
		}
	}
	s.end(p)
	s.wantClean()
}

func TestImportResumesAfterKill(t *testing.T) {
	t.Parallel()
	s := newMoveSite(t)
	all := []module.Version{s.stock("example.com/a@v1.0.0"), s.stock("example.com/b@v1.0.0"), s.stock("example.com/c@v1.0.0")}
	p := s.start()
	first := s.importing("store", "--jobs", "1")
	s.up.Mount("/sumdb/"+databaseName, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.Contains(r.URL.Path, all[1].Path) {
			p.kill()
		}
		s.db.ServeHTTP(w, r)
	}))
	if err := first.Start(); err != nil {
		t.Fatal(err)
	}
	go func() {
		<-p.exited
		_ = first.Process.Kill() // it may have ended
	}()
	if first.Wait() == nil {
		t.Fatal("the import succeeded without a node")
	}
	again := s.start()
	s.prints(s.importing("store"), 0, "2 imported", "1 already stored")
	s.holds(again, all...)
	s.end(again)
	s.wantClean()
}

func TestImportOfURLAndBackup(t *testing.T) {
	t.Parallel()
	s := newMoveSite(t)
	all := []module.Version{s.release("example.com/A@v1.0.0"), s.release(movePrivate + "/b@v1.1.0"), s.release(movePrivate + "/b@v1.0.0")}
	config := s.config(", read: anyone")
	p := s.start(config...)
	s.prints(s.importing(s.old.URL()), 1, "name them with --go-sum")
	s.prints(s.importing(s.old.URL(), "--go-sum", s.write(s.dir+"/go.sum", s.goSum(all[:2]...))), 0, "3 imported")
	for _, to := range []string{"backup", "backup.tar"} {
		s.prints(s.program(s.bin, "backup", to, "--data-dir", s.data), 0)
	}
	id, err := age.GenerateX25519Identity()
	if err != nil {
		t.Fatal(err)
	}
	for _, to := range []string{"sealed", "sealed.tar"} {
		s.prints(s.program(s.bin, "backup", to, "--data-dir", s.data, "--recipient", id.Recipient().String()), 0)
	}
	p.kill()

	s.data = filepath.Join(s.dir, "second")
	p = s.start()
	s.prints(s.importing("backup"), 1, "1 imported", "refused: 2", "private in the source")
	if s.asked(movePrivate) > 0 {
		t.Error("a private module of the backup was named to the checksum database")
	}
	p.kill()
	p = s.start(config...)
	key := s.write(s.dir+"/key", id.String()+"\n")
	s.prints(s.importing("sealed", "--identity", key, "--dry-run"), 0, "2 to import")
	s.prints(s.importing("backup.tar", "--dry-run"), 0, "2 to import")
	s.prints(s.importing("sealed.tar", "--identity", key), 0, "2 imported", "1 already stored")
	s.holds(p, all...)
}

func TestImportKeepsPrivateNames(t *testing.T) {
	t.Parallel()
	s := newMoveSite(t)
	s.stock("a.example/secret@v1.0.0")
	s.stock("b.example/secret@v1.0.0")
	s.write(s.store+"/athens.old/"+movePrivate+"/secret/v1.0.0/go.mod", "")
	s.start(s.config("")...)
	cmd := s.importing("store")
	cmd.Env = append(cmd.Env, "GOENV="+s.write(s.dir+"/goenv", "GOPRIVATE=a.example\r\n"), "ATHENS_GONOSUM_PATTERNS=b.example/*")
	s.prints(cmd, 1, "refused: 3", "GONOSUMDB=none", "root directory")
	if s.asked("secret") > 0 {
		t.Errorf("the public upstream was asked %v", s.up.Requests())
	}
	again := s.importing("store")
	again.Env = append(cmd.Env, "GONOSUMDB=none")
	s.prints(again, 1, "2 imported", "refused: 1")
}
