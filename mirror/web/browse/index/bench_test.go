package index

import (
	"archive/zip"
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"iter"
	"runtime"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/modquery"
)

// generated is a catalog of public modules, and a reader. Each module has ten versions, each with 20
// requirements and 15 packages. It keeps nothing in memory.
type generated struct {
	Catalog
	versions int
}

func versionAt(i int) module.Version {
	return module.Version{Path: fmt.Sprintf("example.com/owner/module%d", i/10), Version: fmt.Sprintf("v1.%d.0", i%10)}
}

func (g generated) file(i int, isZip bool) []byte {
	var b bytes.Buffer
	if !isZip {
		for k := range 20 {
			required := versionAt((i/10 + k) * k * 11 % g.versions)
			fmt.Fprintln(&b, "require", required.Path, required.Version)
		}
		return b.Bytes()
	}

	z := zip.NewWriter(&b)
	for k := range 15 {
		w, _ := z.CreateHeader(&zip.FileHeader{Name: fmt.Sprintf("%s/service/part%d/a.go", versionAt(i), k)})
		fmt.Fprintf(w, "// Package part%d implements the client of the HTTP service %d.\npackage part%[1]d", k, i)
	}
	z.Close()
	return b.Bytes()
}

func (g generated) ref(i, isZip int) (ref artifact.Ref) {
	binary.BigEndian.PutUint64(ref.Digest[:], uint64(2*(i+1)+isZip))
	ref.Size = int64(len(g.file(i, isZip == 1)))
	return ref
}

func (g generated) Changes(_ context.Context, seq int64) iter.Seq2[artifact.Change, error] {
	return func(yield func(artifact.Change, error) bool) {
		for i := int(seq); i < g.versions; i++ {
			man := artifact.Manifest{Module: versionAt(i), Mod: g.ref(i, 0), Zip: g.ref(i, 0)} // Served has the real zip
			if !yield(artifact.Change{Seq: int64(i), Manifest: man}, nil) {
				return
			}
		}
	}
}

func (g generated) Served(_ context.Context, mv module.Version) (artifact.Manifest, error) {
	var m, v int
	_, err := fmt.Sscanf(mv.String(), "example.com/owner/module%d@v1.%d.0", &m, &v)
	return artifact.Manifest{Module: mv, Zip: g.ref(10*m+v, 1)}, err
}

func (g generated) Open(_ context.Context, ref artifact.Ref) (File, error) {
	id := int(shortDigest(ref))
	return struct {
		io.ReaderAt
		io.Closer
	}{bytes.NewReader(g.file(id/2-1, id%2 == 1)), io.NopCloser(nil)}, nil
}

func (generated) Latest(_ context.Context, path string, _, candidates []string) (string, error) {
	return modquery.Newest(path, candidates).Version, nil
}

func (generated) TagsEpoch(string) uint64                              { return 0 }
func (g generated) Len() int64                                         { return int64(g.versions) }
func (generated) TimeAt(context.Context, int64) (time.Time, error)     { return time.Time{}, nil }
func (generated) Removals(context.Context) ([]artifact.Removal, error) { return nil, nil }
func (generated) Epoch() uint64                                        { return 0 }
func (generated) PrivateEpoch() uint64                                 { return 0 }
func (generated) IsPrivate(artifact.Manifest) bool                     { return false }
func (generated) MayRead(string) bool                                  { return true }
func (generated) Shows(module.Version) bool                            { return true }
func (generated) MayDownload(module.Version) bool                      { return true }

func heapMB() float64 {
	var stats runtime.MemStats
	runtime.GC()
	runtime.GC() // empties the pools
	runtime.ReadMemStats(&stats)
	return float64(stats.HeapAlloc) / 1e6
}

// BenchmarkSearch searches 100,000 versions, and reports the memory of the whole index.
func BenchmarkSearch(b *testing.B) {
	g, before := generated{versions: 100_000}, heapMB()
	x := New(g, b.TempDir()+"/search.gz", func() uint64 { return 0 })
	defer x.Close()

	x.Update(b.Context())
	x.UpdateNames(b.Context(), g, "")
	size := heapMB() - before

	for _, text := range []string{"module4711", "module4711/service/part7", "part7", "http client", "e"} {
		b.Run(text, func(b *testing.B) {
			for b.Loop() {
				if res := x.Search(g, text, nil, 0, 50); res.Total == 0 || res.Pending+res.Cut > 0 {
					b.Fatalf("the results are %+v", res)
				}
			}
			b.ReportMetric(size, "index-MB")
		})
	}
}
