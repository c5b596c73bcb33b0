//go:build bench && linux

package bench

import (
	"archive/zip"
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/klauspost/compress/flate"
	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/dirhash"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest"
	"modmirror/mirror/upstream/git/gittest"
)

// heavySources is an upstream and a git host with large generated contents, about 2 GB.
type heavySources struct {
	bench       *bench
	site        *harness.Site
	upstream    *httptest.Server // sends the zips from the disk
	host        *gittest.Host
	ca          *harness.Authority
	kept        string // the directory that keeps the contents between runs; delete it if they change
	uploadFiles []string

	// cores is the GOMAXPROCS of the nodes. Some limits grow with it, and a pod without a CPU limit
	// sees all cores of its machine.
	cores int
}

const sdkPackages = 3

func (b *bench) newHeavySources(t *testing.T) *heavySources {
	s := &heavySources{bench: b, cores: 64, site: harness.NewSite(t), host: gittest.New(t),
		ca: harness.NewAuthority(t, t.TempDir()), kept: filepath.Join(b.dir, "memory")}
	s.ca.Server("node")
	report(t, os.MkdirAll(s.kept, 0o755))

	s.addZips(t)
	s.addRepositories(t)
	return s
}

// addFile adds a file to a module zip.
type addFile func(name string, method uint16, content io.Reader)

func manyFiles(count int) func(addFile) {
	text := strings.Repeat("This line is one of many in a generated file.\n", 20)
	return func(add addFile) {
		for i := range count {
			add(fmt.Sprintf("src/component%d/request_%d.txt", i/20, i), zip.Deflate, strings.NewReader(text))
		}
	}
}

func randomFile(size int64) func(addFile) {
	return func(add addFile) { add("data", zip.Store, io.LimitReader(rand.NewChaCha8([32]byte{}), size)) }
}

func (s *heavySources) addZips(t *testing.T) {
	files := http.NewServeMux()
	serve := func(path, version string, fill func(addFile)) {
		mv := module.Version{Path: path, Version: version}
		file, mod := s.keptZip(t, mv, fill), mirrortest.HonestMod(mv)
		s.site.Upstream.AddZip(mv, nil, mod, nil)
		s.site.DB.Add(mv, harness.ReadFile(t, file+".h1"), mirrortest.ModSum(mod))
		files.HandleFunc(harness.ArtifactPath(mv, artifact.Zip), func(w http.ResponseWriter, r *http.Request) {
			http.ServeFile(w, r, file)
		})
	}

	for i := range largeZips {
		fill := randomFile(40e6)
		if i < 7 {
			fill = manyFiles(60_000)
		} else if i == 7 {
			fill = randomFile(450e6)
		}
		serve(fmt.Sprint("example.com/large", i), "v1.0.0", fill)
	}
	for i := range 90 {
		serve(fmt.Sprint("example.com/medium", i), "v1.0.0", randomFile(8e6))
	}
	for _, system := range []string{"linux", "windows"} {
		serve("golang.org/toolchain", "v0.0.1-go1.26.1."+system+"-amd64", manyFiles(12_000))
	}
	for i := range 5000 {
		version := fmt.Sprintf("v0.0.1-go1.25.%d.linux-arch%d", i/50, i%50)
		s.site.Upstream.AddZip(module.Version{Path: "golang.org/toolchain", Version: version}, nil, nil, nil)
	}
	for minor := range 2 {
		serve("example.com/sdk", fmt.Sprintf("v1.%d.0", minor), func(add addFile) {
			for i := range sdkPackages {
				add(fmt.Sprintf("p%d/api.go", i), zip.Deflate, strings.NewReader(generatedAPI(2500+minor)))
			}
		})
	}

	for i := range 4 {
		mv := module.Version{Path: fmt.Sprint("sdk.example.test/m", i), Version: "v1.0.0"}
		s.uploadFiles = append(s.uploadFiles, s.keptZip(t, mv, manyFiles(60_000)))
	}

	files.Handle("/", s.site.Upstream)
	s.upstream = httptest.NewServer(files)
	t.Cleanup(s.upstream.Close)
}

// keptZip returns the name of a module zip. Its hash is in a file with the suffix ".h1".
func (s *heavySources) keptZip(t *testing.T, mv module.Version, fill func(addFile)) string {
	file := filepath.Join(s.kept, filepath.Base(mv.String())+".zip")
	if _, err := os.Stat(file + ".h1"); err == nil {
		return file
	}

	f, err := os.Create(file)
	if err != nil {
		t.Fatal(err)
	}
	z, chunk := zip.NewWriter(f), make([]byte, 1<<20)
	deflate, _ := flate.NewWriter(nil, flate.BestSpeed) // the level is valid
	z.RegisterCompressor(zip.Deflate, func(w io.Writer) (io.WriteCloser, error) {
		deflate.Reset(w)
		return deflate, nil
	})

	add := func(name string, method uint16, content io.Reader) {
		w, err := z.CreateHeader(&zip.FileHeader{Name: mv.String() + "/" + name, Method: method})
		if err == nil {
			_, err = io.CopyBuffer(w, content, chunk)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	add("go.mod", zip.Store, bytes.NewReader(mirrortest.HonestMod(mv)))
	fill(add)
	report(t, errors.Join(z.Close(), f.Close()))

	sum, err := dirhash.HashZip(file, dirhash.Hash1)
	if err != nil {
		t.Fatal(err)
	}
	report(t, os.WriteFile(file+".h1", []byte(sum), 0o600))
	return file
}

func (s *heavySources) addRepositories(t *testing.T) {
	link := func(name, kept string) {
		report(t, os.Symlink(filepath.Join(s.kept, kept), filepath.Join(s.host.Dir, "oss", name)))
	}
	report(t, os.Mkdir(filepath.Join(s.host.Dir, "oss"), 0o755))

	for name, history := range map[string]func() []gittest.Commit{
		"mono": manyPaths, "file": largeFile, "history": longHistory, "tags": manyTags,
	} {
		kept := filepath.Join(s.kept, name)
		if _, err := os.Stat(kept); err != nil {
			s.host.Create(name, history()...)
			s.host.Git(name, nil, "config", "pack.window", "0") // the host spends no time on deltas
			report(t, os.CopyFS(kept, os.DirFS(filepath.Join(s.host.Dir, name))))
		}
		link(name, name)
	}

	for i := range 8 {
		link(fmt.Sprint("fork", i), "mono")
	}
}

// release returns a commit with 32 modules, each of which has the given number of tags.
func release(repo string, tags int) gittest.Commit {
	c := gittest.Commit{Files: map[string]string{}}
	for i := range 32 {
		c.Files[fmt.Sprintf("m%d/go.mod", i)] = fmt.Sprintf("module git.example.test/oss/%s/m%d\ngo 1.21\n", repo, i)
		for minor := range tags {
			c.Tags = append(c.Tags, fmt.Sprintf("m%d/v1.%d.0", i, minor))
		}
	}
	return c
}

func manyPaths() []gittest.Commit {
	c := release("mono", 1)
	for i := range 150_000 {
		c.Files[fmt.Sprintf("services/service%d/internal/component%d/request_handler_%d.go", i/1000, i/20, i)] = fmt.Sprint(i)
	}
	return []gittest.Commit{c}
}

// manyTags has a commit for each version, as a repository that releases all its modules together.
func manyTags() []gittest.Commit {
	commits := make([]gittest.Commit, 150_000/32+1)
	all := release("tags", len(commits)-1)
	commits[0].Files = all.Files
	for i, tag := range all.Tags {
		c := &commits[i%(len(commits)-1)]
		c.Tags = append(c.Tags, tag)
	}
	return commits
}

func largeFile() []gittest.Commit {
	c := gittest.Commit{Files: map[string]string{"data": strings.Repeat("0123456789", 4e6)}}
	for i := range 20 {
		c.Tags = append(c.Tags, fmt.Sprintf("v1.%d.0", i))
	}
	return []gittest.Commit{c}
}

func longHistory() []gittest.Commit {
	commits := make([]gittest.Commit, 100_000)
	commits[0] = gittest.Commit{Files: map[string]string{"a.go": "package a"}, Tags: []string{"v1.0.0"}}
	for i := range 32 {
		commits[len(commits)-1].Tags = append(commits[len(commits)-1].Tags, fmt.Sprint("b", i))
	}
	return commits
}

// generatedAPI returns a package in the style of the AWS SDK. With 2,500 types it has the size of
// service/ec2, 8 MB.
func generatedAPI(types int) string {
	var b strings.Builder
	b.WriteString("// Package api is generated.\npackage api\n\nimport \"context\"\n")
	comment := strings.Repeat("// It describes one or more of the things that the caller has, in the current region.\n", 2)
	for i := range types {
		fmt.Fprintf(&b, "\n%stype Input%d struct {\n", comment, i)
		for field := range 5 {
			fmt.Fprintf(&b, "%sField%d *Input%d `locationName:\"field\" type:\"structure\"`\n\n", comment, field, i/2)
		}
		b.WriteString("}\n")
		for field := range 6 {
			fmt.Fprintf(&b, "\n%sfunc (s *Input%d) SetField%d(ctx context.Context, v *Input%d) *Input%[2]d {\n\ts.Field0 = v\n\treturn s\n}\n",
				comment, i, field, i/2)
		}
	}
	return b.String()
}
