package dl

import (
	"archive/zip"
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"runtime"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/toolchain"
	"modmirror/mirror/base/bounded"
)

// archiveOf returns an archive, and the module zip behind it. Each file repeats its name n times.
func archiveOf(t *testing.T, platform string, method uint16, n int, names ...string) (*Archive, []byte) {
	t.Helper()
	tc := toolchain.Toolchain{Release: "go1.26.1", Platform: platform}

	var b bytes.Buffer
	z := zip.NewWriter(&b)
	for _, name := range names {
		h := &zip.FileHeader{Name: tc.Module().String() + "/" + name, Method: method, Modified: time.Now()}
		w, _ := z.CreateHeader(h)
		io.WriteString(w, strings.Repeat(name, n))
	}
	z.Close()

	a, err := Open(t.Context(), tc, bytes.NewReader(b.Bytes()), artifact.RefOf(b.Bytes()))
	if err != nil {
		t.Fatal(err)
	}
	return a, b.Bytes()
}

func bytesOf(t *testing.T, a *Archive) []byte {
	t.Helper()
	var b bytes.Buffer
	if err := a.Send(&b); err != nil || int64(b.Len()) != a.Size {
		t.Fatalf("Send wrote %d bytes, %v; want %d", b.Len(), err, a.Size)
	}
	return b.Bytes()
}

// Users pin the hash of an archive, so it must not change with a release either.
func TestBytesDependOnlyOnTheFiles(t *testing.T) {
	long := "src/Þ" + strings.Repeat("x", 120)
	for platform, want := range map[string]string{"linux-amd64": "6948986e0fa55702", "windows-amd64": "9bbf1fc4c9d9e6de"} {
		deflated, _ := archiveOf(t, platform, zip.Deflate, 2000, "bin/go", "src/_go.mod", long)
		stored, _ := archiveOf(t, platform, zip.Store, 2000, long, "src/_go.mod", "bin/go")

		for _, a := range []*Archive{deflated, stored} {
			if got := fmt.Sprintf("%.8x", sha256.Sum256(bytesOf(t, a))); got != want {
				t.Errorf("%s: the SHA-256 begins with %s, want %s", platform, got, want)
			}
		}
	}
}

func TestWindowsGetsAZip(t *testing.T) {
	a, _ := archiveOf(t, "windows-arm64", zip.Deflate, 1, "src/_go.mod")
	z, err := zip.NewReader(bytes.NewReader(bytesOf(t, a)), a.Size)
	if err != nil {
		t.Fatal(err)
	}

	if got, err := fs.ReadFile(z, "go/src/go.mod"); string(got) != "src/_go.mod" {
		t.Errorf("go/src/go.mod = %q, %v; want the content of src/_go.mod", got, err)
	}
}

func TestDamageTruncatesTheArchive(t *testing.T) {
	a, module := archiveOf(t, "linux-amd64", zip.Store, 100_000, "bin/go")
	module[len(module)/2] ^= 1

	sent := bounded.Counter{To: io.Discard}
	if err := a.Send(&sent); !errors.Is(err, artifact.ErrDamaged) || sent.Bytes >= a.Size {
		t.Errorf("Send wrote %d of %d bytes, %v; want fewer, and ErrDamaged", sent.Bytes, a.Size, err)
	}
}

func TestLargeFileIsStreamed(t *testing.T) {
	a, _ := archiveOf(t, "linux-amd64", zip.Deflate, 3<<20, "bin/go")

	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	err := a.Send(io.Discard)
	runtime.ReadMemStats(&after)

	if got := after.TotalAlloc - before.TotalAlloc; err != nil || got > 3<<20 {
		t.Errorf("sending 18 MiB allocated %d bytes, %v; want at most 3 MiB", got, err)
	}
}

func TestParseName(t *testing.T) {
	for name, want := range map[string]string{
		"go1.26.1.linux-armv6l.tar.gz":   "go1.26.1.linux-arm",
		"go1.27rc1.windows-386.zip":      "go1.27rc1.windows-386",
		"go1.26.1.linux-amd64.zip":       "",
		"go1.26.1.linux-amd64":           "",
		"go1.26.1.src.tar.gz":            "",
		"../go1.26.1.linux-amd64.tar.gz": "",
	} {
		if got, ok := ParseName(name); ok != (want != "") || ok && got.String() != want {
			t.Errorf("ParseName(%q) = %v, %v; want %q", name, got, ok, want)
		}
	}
}

func TestSumIsComputedOnce(t *testing.T) {
	a, module := archiveOf(t, "linux-amd64", zip.Deflate, 1, "bin/go")
	want := fmt.Sprintf("%x", sha256.Sum256(bytesOf(t, a)))
	tc := toolchain.Toolchain{Release: "go1.26.1", Platform: "linux-amd64"}

	sums := NewSums()
	for _, content := range [][]byte{module, nil} { // the second call must not read the zip
		if got, err := sums.Of(t.Context(), tc, bytes.NewReader(content), artifact.RefOf(module)); got != want {
			t.Errorf("got %q, %v; want %q", got, err, want)
		}
	}
}

func fileNames(n int) (names []string) {
	for i := range n {
		names = append(names, fmt.Sprintf("src/p%d/f%d.go", i/10, i))
	}
	return names
}

func TestZipEqualsThatOfArchiveZip(t *testing.T) {
	names := append(fileNames(30), "bin/go.exe", "a~b", "Þ/x", "make.bash")
	for _, repeats := range []int{0, 3000} {
		a, _ := archiveOf(t, "windows-amd64", zip.Store, repeats, names...)

		var want bytes.Buffer
		z := zip.NewWriter(&want)
		for _, e := range a.entries {
			h := &zip.FileHeader{Name: e.name, Modified: modified}
			h.SetMode(e.mode())
			w, _ := z.CreateHeader(h)
			io.Copy(w, io.NewSectionReader(a.module, e.offset, e.size))
		}
		z.Close()

		if !bytes.Equal(bytesOf(t, a), want.Bytes()) {
			t.Errorf("with %d repeats in each file, the zips differ", repeats)
		}
	}
}

func TestZipWithMoreThan65535Entries(t *testing.T) {
	a, _ := archiveOf(t, "windows-amd64", zip.Store, 0, fileNames(60_000)...)
	z, err := zip.NewReader(bytes.NewReader(bytesOf(t, a)), a.Size)
	if err != nil || len(z.File) != len(a.entries) {
		t.Errorf("reading the zip: %v; want %d entries", err, len(a.entries))
	}
}

func TestDownloadsShareTheListOfFiles(t *testing.T) {
	for _, platform := range []string{"linux-amd64", "windows-amd64"} {
		t.Run(platform, func(t *testing.T) {
			first, module := archiveOf(t, platform, zip.Store, 1, fileNames(12_000)...)
			tc := toolchain.Toolchain{Release: "go1.26.1", Platform: platform}
			before := liveHeap()

			second, err := Open(t.Context(), tc, bytes.NewReader(module), artifact.RefOf(module))
			if err != nil {
				t.Fatal(err)
			}
			r, w := io.Pipe()
			defer r.Close()
			go second.Send(w)
			io.CopyN(io.Discard, r, second.Size*9/10)

			if got := liveHeap() - before; got > 250<<10 {
				t.Errorf("a second download holds %d KiB, want at most 250", got>>10)
			}
			runtime.KeepAlive(first)
		})
	}
}

func liveHeap() int64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

func TestListOfADamagedZipIsNotShared(t *testing.T) {
	first, module := archiveOf(t, "linux-amd64", zip.Store, 1, "bin/go")
	Forget(artifact.RefOf(module))

	if sharedLayout(artifact.RefOf(module)) == first.layout {
		t.Error("the next download would get the forgotten list of files")
	}
}

func TestIndexesTakeTurnsAndShareTheirBytes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x, start := NewIndexes(), time.Now()
		encode := func(version string) []byte {
			body, _ := x.Encode(t.Context(), func() []Release {
				time.Sleep(time.Second)
				return []Release{{Version: version}}
			})
			return body
		}

		var g sync.WaitGroup
		for range 12 {
			g.Go(func() { encode("go1.26.1") })
		}
		g.Wait()
		if took := time.Since(start); took != 3*time.Second {
			t.Errorf("12 indexes of a second each took %v, want 3s", took)
		}

		first, other, second := encode("go1.26.1"), encode("go1.26.2"), encode("go1.26.1")
		if &first[0] != &second[0] || bytes.Equal(first, other) {
			t.Errorf("got bodies at %p, %p and %p; want only the equal ones shared", first, other, second)
		}
	})
}
