//go:build long

package git

import (
	"errors"
	"io/fs"
	"os"
	"strings"
	"testing"

	"golang.org/x/mod/module"
)

// Each version has the same go.sum hashes, info or error as with GOPROXY=direct.
func TestVersionsAreThoseOfTheGoCommand(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	const goMod = "go.mod: module github.com/acme/app\\n\\ngo 1.21"
	first := r.commit("acme/app", goMod+"\napp.go: package app\nLICENSE: free\nsub/go.mod: module github.com/acme/app/sub\nsub/sub.go: package sub\nvendor/x/x.go: package x\ndoc/doc.go: package doc", "v1.0.0", "sub/v0.1.0")
	second := r.commit("acme/app", ".gitattributes: * text=auto\\n*.bat text eol=crlf\\nsecret.txt export-ignore\\nstamp.txt export-subst\\n*.bin filter=lfs\nsecret.txt: here\nstamp.txt: $Format:%H$\nrun.bat: one\\ntwo\ndos.txt: one\\r\\ntwo\\r\nbig.bin: version https://git-lfs.github.com/spec/v1", "v1.1.0-rc.1")
	if err := os.Chmod(r.dir+"/acme/app/app.go", 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink("app.go", r.dir+"/acme/app/link.go"); err != nil {
		t.Fatal(err)
	}
	r.commit("acme/app", "sub/LICENSE: mine", "v1.1.0", "sub/v0.2.0", "v1.1.0+build", "v1", "release")
	r.git("acme/app", "tag", "-a", "-m", "a text", "v1.1.1")
	third := r.commit("acme/app", "go.mod: module github.com/acme/app/v2\\n\\ngo 99.1", "v2.0.0")
	r.commit("acme/app", goMod+"\nv3/go.mod: module github.com/acme/app/v3\nv3/three.go: package app", "v3.0.0", "v3.1.0-beta")
	r.git("acme/app", "checkout", "--quiet", "-b", "dev", first)
	dev := r.commit("acme/app", "dev.go: package app")
	r.git("acme/app", "checkout", "--quiet", "main")
	last := r.commit("acme/app", "last.go: package app")
	r.commit("acme/app", "sub/last.go: package sub")

	old := r.commit("acme/old", "old.go: package old", "v1.0.0", "v2.0.0", "v2.1.0")
	r.commit("acme/old", "new.go: package old", "v3.0.0")
	r.git("acme/old", "-c", "protocol.file.allow=always", "submodule", "--quiet", "add", "file://"+r.dir+"/acme/app", "inner")
	r.commit("acme/old", "more.go: package old", "v1.2.0")

	r.commit("acme/v2", "a.go: package v2", "v2.0.0") // its path requires a go.mod

	s := r.source()
	pseudo := func(base, commit string) string {
		when := r.git("acme/app", "log", "-n1", "--date=format-local:%Y%m%d%H%M%S", "--format=%cd", commit)
		return base + when + "-" + commit[:12]
	}
	pseudoOld := func(base, commit string) string {
		return base + r.git("acme/old", "log", "-n1", "--date=format-local:%Y%m%d%H%M%S", "--format=%cd", commit) + "-" + commit[:12]
	}
	for _, v := range []string{
		"app@v1.0.0", "app@v1.1.0-rc.1", "app@v1.1.0", "app@v1.1.1", "app/sub@v0.1.0", "app/sub@v0.2.0", "app/v2@v2.0.0", "app/v3@v3.0.0", "app/v3@v3.1.0-beta",
		"app@" + pseudo("v1.0.1-0.", dev), "app@" + pseudo("v1.1.2-0.", last), "app@" + pseudo("v0.0.0-", dev), "app/sub@" + pseudo("v0.2.1-0.", last), "app/v3@" + pseudo("v3.1.0-beta.0.", last),
		"app@" + pseudo("v0.0.0-", second), "app@" + pseudo("v1.0.1-0.", second),
		"old@v1.0.0", "old@v2.0.0+incompatible", "old@v2.1.0+incompatible", "old@v3.0.0+incompatible", "old@v1.2.0",
		// faults
		"app@v9.9.9", "app@v1.9.0", "app@v2.0.0", "app@v2.0.0+incompatible", "app@v1.0.0+incompatible", "app/doc@v1.0.0", "app/v2@v2.5.0", "app/v4@v4.0.0", "app/v3@v3.5.0", "app/none@v0.1.0",
		"app@" + pseudo("v1.9.1-0.", last), "app@" + pseudo("v1.1.2-0.", dev), "app@" + pseudo("v1.0.0-", dev), "app@" + pseudo("v1.0.1-0.", first),
		"app@v0.0.0-20200101000000-" + dev[:12], "app@v0.0.0-20200101000000-abcdefabcdef", "app@" + pseudo("v1.1.2-0.", last) + "0", "app@" + pseudo("v2.0.1-0.", third),
		"v2@v2.0.0", "old/v2@v2.0.0", "old@v2.0.0", "old@" + pseudoOld("v1.0.1-0.", old),
	} {
		t.Run(strings.ReplaceAll(v, "/", " "), func(t *testing.T) {
			t.Parallel()
			path, version, _ := strings.Cut("github.com/acme/"+v, "@")
			mv := module.Version{Path: path, Version: version}
			var want struct{ Version, Error, Info, GoMod, Zip, Sum, GoModSum string }
			err := r.direct(&want, "mod", "download", "-json", mv.String())
			if want.Error != "" && !strings.Contains(want.Error, "requires go >=") {
				for what, f := range s.questions(t, mv) {
					if _, err := f(); !errors.Is(err, fs.ErrNotExist) {
						t.Errorf("%s: %v, want that it does not exist, as\n%s", what, err, want.Error)
					} else if say := cause(want.Error); !strings.Contains(err.Error(), say) {
						t.Errorf("%s: %v\nwant\n%s", what, err, say)
					}
				}
				return
			}
			if err != nil && want.Error == "" {
				t.Fatal(err)
			}
			if want.Version != version { // the go command has resolved it to another version
				b, err := s.Query(t.Context(), path, version)
				if err != nil || !strings.Contains(string(b), `"`+want.Version+`"`) {
					t.Errorf("%s, %v; want version %s", b, err, want.Version)
				}
				return
			}
			got := map[string]string{}
			for what, f := range s.questions(t, mv) {
				if got[what], err = f(); err != nil {
					t.Errorf("%s: %v", what, err)
				}
			}
			if b, err := os.ReadFile(want.Info); err == nil && r.asDirect([]byte(got["info"])) != string(b) {
				t.Errorf("the info is\n%s\nwant\n%s", r.asDirect([]byte(got["info"])), b)
			}
			if want.GoModSum != "" && got["mod"] != want.GoModSum || want.Sum != "" && got["zip"] != want.Sum {
				t.Errorf("the sums are %s and %s, want %s and %s", got["mod"], got["zip"], want.GoModSum, want.Sum)
			}
		})
	}
}

// cause returns the end of an error of the go command, which says what is wrong with a version.
func cause(text string) string {
	parts := strings.Split(text, ": ")
	return parts[len(parts)-1]
}

// Lists, and the meanings of branches, commits and "latest", are the same as with GOPROXY=direct.
func TestQueriesAreThoseOfTheGoCommand(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.commit("acme/app", "go.mod: module github.com/acme/app\nsub/go.mod: module github.com/acme/app/sub", "v0.9.0", "v1.0.0", "v1.0.1-rc.1", "v1.0", "v1.0.0+b", "v0.0.0-20200101000000-abcdefabcdef", "v2.0.0", "sub/v1.0.0", "sub/v2.0.0", "x")
	r.commit("acme/app", "go.mod: module github.com/acme/app\\n\\nretract v1.5.0\\nretract [v1.3.0, v1.4.0]", "v1.4.0", "v1.5.0")
	r.git("acme/app", "checkout", "--quiet", "-b", "dev")
	dev := r.commit("acme/app", "a.go: package app")
	r.git("acme/app", "checkout", "--quiet", "main")
	r.commit("acme/app", "b.go: package app", "v1.0.2+meta")
	r.git("acme/app", "tag", "-a", "-m", "a text", "annotated", "x")
	annotated := r.git("acme/app", "rev-parse", "annotated")
	r.commit("acme/none", "a.go: package none\nsub/b.go: package sub\ncmd/go.mod: module github.com/acme/none/cmd")
	r.commit("acme/old", "a.go: package old", "v1.0.0", "v2.0.0", "v2.1.0", "v3.0.0")
	r.commit("acme/old", "v4/go.mod: module github.com/acme/old/v4", "v4.0.0")
	r.commit("acme/old", "go.mod: module github.com/acme/old/v5", "v5.0.0", "v5.1.0")
	r.commit("acme/late", "go.mod: module github.com/acme/late", "v1.0.0-alpha", "v1.0.0-beta")
	r.commit("acme/file", "go.mod: module github.com/acme/file", "v1.0.0")
	r.git("acme/file", "tag", "v1.1.0", r.git("acme/file", "rev-parse", "HEAD:go.mod")) // names no commit
	r.commit("acme/file", "a.go: package file")
	s := r.source()
	for _, path := range []string{"app", "app/sub", "app/sub/v2", "none", "none/cmd", "old", "old/v4", "old/v5", "late"} {
		t.Run("versions of "+strings.ReplaceAll(path, "/", " "), func(t *testing.T) {
			t.Parallel()
			var want struct{ Versions []string }
			if err := r.direct(&want, "list", "-m", "-versions", "-retracted", "-json", "github.com/acme/"+path); err != nil {
				t.Fatal(err)
			}
			got, err := s.Versions(t.Context(), "github.com/acme/"+path)
			if strings.Join(strings.Fields(string(got)), " ") != strings.Join(want.Versions, " ") || err != nil {
				t.Errorf("%q, %v\nwant %q", got, err, want.Versions)
			}
		})
	}
	for _, q := range []string{"app@main", "app@dev", "app@" + dev[:7], "app@" + dev, "app@" + annotated, "app@" + annotated[:12],
		"app@HEAD", "app@x", "app@v1.0.0+b", "app@v1.0.2+meta", "app/sub@main", "app/sub@dev", "none@main", "none/cmd@main", "old@main", "old/v4@main", "old/v5@main", "old/v5@HEAD", "file@main", "file@v1.1.0", "file@v1.0.0"} {
		t.Run(strings.ReplaceAll(q, "/", " "), func(t *testing.T) {
			t.Parallel()
			var want info
			path, query, _ := strings.Cut("github.com/acme/"+q, "@")
			err := r.direct(&want, "list", "-m", "-json", path+"@"+query)
			got, gotErr := s.Query(t.Context(), path, query)
			if err != nil {
				if !errors.Is(gotErr, fs.ErrNotExist) {
					t.Errorf("%s, %v, want\n%v", got, gotErr, err)
				}
				return
			}
			if wanted := string(want.revInfo().JSON()); r.asDirect(got) != wanted {
				t.Errorf("%s, %v, want\n%s", r.asDirect(got), gotErr, wanted)
			}
		})
	}
	for _, path := range []string{"app/none", "app/sub/deep", "none/sub", "old/v9", "none/v2"} {
		if got, err := s.Versions(t.Context(), "github.com/acme/"+path); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%s has versions %q, %v", path, got, err)
		}
		if got, err := s.Latest(t.Context(), "github.com/acme/"+path); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%s has a latest version %s, %v", path, got, err)
		}
	}
}
