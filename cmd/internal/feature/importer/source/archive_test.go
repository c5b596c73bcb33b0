package source

import (
	"archive/tar"
	"archive/zip"
	"bytes"
	"compress/gzip"
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/klauspost/compress/zstd"
)

// tarOf returns a tar of small files. "a=b" is a hard link, and "a>b" a symbolic link.
func tarOf(t *testing.T, names ...string) []byte {
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	for _, name := range names {
		h, data := &tar.Header{Name: name, Size: 1}, "x"
		for sep, kind := range map[string]byte{"=": tar.TypeLink, ">": tar.TypeSymlink} {
			if from, to, ok := strings.Cut(name, sep); ok {
				h, data = &tar.Header{Name: from, Linkname: to, Typeflag: kind}, ""
			}
		}
		err := w.WriteHeader(h)
		if _, errData := w.Write([]byte(data)); errors.Join(err, errData) != nil {
			t.Fatal(err, errData)
		}
	}
	w.Close()
	return b.Bytes()
}

func zipOf(t *testing.T, names ...string) []byte {
	var b bytes.Buffer
	w := zip.NewWriter(&b)
	for _, name := range names {
		if _, err := w.Create(name); err != nil {
			t.Fatal(err)
		}
	}
	w.Close()
	return b.Bytes()
}

func gzipOf(data []byte) []byte {
	var b bytes.Buffer
	w := gzip.NewWriter(&b)
	w.Write(data)
	w.Close()
	return b.Bytes()
}

func TestArchives(t *testing.T) {
	const mod, found = "a.example/!a/@v/v1.0.0.mod", "a.example/A@v1.0.0"
	cache := tarOf(t, "./cache/download/"+mod, "cache/download/a.example/!a/@v/._v1.0.0.mod", "cache/download/sumdb/db/latest")
	wrongSum := gzipOf(cache)
	wrongSum[len(wrongSum)-8]++
	for name, c := range map[string]struct {
		data []byte
		want string // the versions, or a part of the error
	}{
		"tar":                {cache, found},
		"tar.gz":             {gzipOf(cache), found},
		"tar.zst":            {zstd.EncodeTo(nil, cache), found},
		"zip of Windows":     {zipOf(t, `mod\cache\download\a.example\!a\@v\v1.0.0.mod`), found},
		"zip of macOS":       {zipOf(t, "download/"+mod, "__MACOSX/download/b.example/@v/v1.0.0.mod"), found},
		"home directory":     {tarOf(t, "/home/j.doe/.cache/go/pkg/mod/cache/download/"+mod), found},
		"unpacked modules":   {tarOf(t, "mod/cache/download/"+mod, "mod/b.example@v1.0.0/cache/download/c.example/@v/v1.0.0.mod"), found},
		"Athens":             {tarOf(t, "athens/a.example/A/v1.0.0/go.mod"), found},
		"parent directory":   {tarOf(t, "../"+mod), found},
		"hard link":          {tarOf(t, mod, "b.example/@v/v1.0.0.mod="+mod), found + " b.example@v1.0.0"},
		"symbolic link":      {tarOf(t, mod+">other"), "--dereference"},
		"truncated":          {cache[:1500], "truncated or damaged"},
		"zip is truncated":   {zipOf(t, mod)[:40], "truncated or damaged"},
		"wrong checksum":     {wrongSum, "truncated or damaged"},
		"no modules":         {gzipOf(tarOf(t, "README")), "input has no module versions"},
		"gzip without a tar": {gzipOf([]byte("age-encryption.org/v1")), "is not a tar"},
		"xz":                 {[]byte("\xfd7zXZ\x00"), "unpack it"},
		"compressed backup":  {gzipOf(tarOf(t, "catalog.db")), "unpack it"},
		"backup, not intact": {tarOf(t, "catalog.db"), "as a backup"},
	} {
		dir := t.TempDir()
		work := filepath.Dir(write(t, filepath.Join(dir, "work", ".keep"), nil))
		s, err := Open(t.Context(), write(t, dir+"/input", c.data), work, nil)
		if got := contents(t, s, err); got != c.want && (err == nil || !strings.Contains(got, c.want)) {
			t.Errorf("%s: %s, want %s", name, got, c.want)
		}
		if names, _ := filepath.Glob(dir + "/*"); !slices.Equal(names, []string{dir + "/input", work}) {
			t.Errorf("%s: files outside the work directory: %q", name, names)
		}
	}
}
