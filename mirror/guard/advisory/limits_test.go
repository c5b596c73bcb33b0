package advisory

import (
	"archive/zip"
	"bytes"
	"compress/gzip"
	"fmt"
	"io"
	"runtime"
	"strings"
	"testing"
)

func TestCostlyFeeds(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	const n = 1 << 20
	var versions strings.Builder
	for i := range 100_000 {
		fmt.Fprintf(&versions, `"1.0.%d",`, i)
	}
	for name, c := range map[string]struct{ text, err string }{
		"empty entries":       {`{"vulns":[` + strings.Repeat("{},", n) + "{}]}", "values"},
		"numbers as entries":  {`{"vulns":[` + strings.Repeat("0,", maxValues-10) + "0]}", "cannot unmarshal"},
		"null entries":        {`{"vulns":[` + strings.Repeat("null,", 10) + feedOf(1) + "]}", ""},
		"objects as CWEs":     {`{"database_specific":{"cwe_ids":[` + strings.Repeat(`{"a":0},`, maxValues/3) + "0]}," + feedOf(1)[1:], ""},
		"short words":         {`{"details":"` + strings.Repeat("a ", 2*n) + `","summary":"",` + strings.Replace(feedOf(1)[1:], "summary", "x", 1), ""},
		"commas in a text":    {`{"details":"\"` + strings.Repeat(",", n) + `",` + feedOf(1)[1:], ""},
		"bytes without UTF-8": {`{"details":"` + strings.Repeat("\xff", 4*n) + `"}`, "UTF-8"},
		"a long module path":  {osv("A", strings.Repeat("a", maxName), `"versions":[`+versions.String()+`"2"]`), "memory"},
		"a long version":      {osv("A", "a.io/m", `"versions":["1.0.0","`+strings.Repeat(".01", n)+`"]`), ""},
	} {
		archive := zipOf("a.json", c.text)
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		_, err := parse(t, archive)
		runtime.ReadMemStats(&after)
		if (err == nil) != (c.err == "") || err != nil && !strings.Contains(err.Error(), c.err) {
			t.Errorf("%s: %v, want %q", name, err, c.err)
		}

		limit := uint64(100)
		if c.err == "cannot unmarshal" {
			limit = 120 // the decoder of Go 1.27 allocates an error for each mistyped value
		}
		if used := (after.TotalAlloc - before.TotalAlloc) >> 20; used > limit {
			t.Errorf("%s: allocated %d MiB", name, used)
		}
	}
}

// The first file is malformed, so an attempt to read it would give another error.
func TestOversizedZipIsRefusedUnread(t *testing.T) {
	var b bytes.Buffer
	z := zip.NewWriter(&b)
	for i := range 40 {
		z.CreateRaw(&zip.FileHeader{Name: fmt.Sprint(i, ".json"), Method: zip.Deflate, UncompressedSize64: 1 << 30})
	}
	z.Close()

	if _, err := parse(t, b.String()); err == nil || !strings.Contains(err.Error(), "more than 4 GiB unpacked") {
		t.Errorf("got %v, want the limit", err)
	}
}

// More than 65,535 files make a zip64 archive.
func TestZipWithManyFiles(t *testing.T) {
	var b bytes.Buffer
	z := zip.NewWriter(&b)
	for range 70_000 {
		z.CreateRaw(&zip.FileHeader{Name: "x"})
	}
	w, _ := z.Create("last.json")
	io.WriteString(w, feedOf(1))
	z.SetComment("a comment")
	z.Close()
	if x, err := parse(t, b.String()); x.Len() != 1 {
		t.Errorf("%d entries, %v", x.Len(), err)
	}
}

func FuzzZip(f *testing.F) {
	for _, method := range []uint16{zip.Store, zip.Deflate} {
		var b bytes.Buffer
		z := zip.NewWriter(&b)
		for _, size := range []int{0, 10, 70_000} {
			w, _ := z.CreateHeader(&zip.FileHeader{Name: fmt.Sprint(size), Method: method})
			w.Write(bytes.Repeat([]byte("ab"), size))
		}
		z.Close()
		if files := unpackAll(f, b.Bytes(), true); files != 3 {
			f.Fatalf("method %d: read %d of 3 files", method, files)
		}
		f.Add(b.Bytes())
	}
	f.Fuzz(func(t *testing.T, data []byte) { unpackAll(t, data, false) })
}

// unpackAll returns how many files of a zip pass their check. With asGzip, it compares both forms of each.
func unpackAll(t testing.TB, data []byte, asGzip bool) (files int) {
	r, u := io.NewSectionReader(bytes.NewReader(data), 0, int64(len(data))), new(unpacker)
	walkZip(r, func(name string, m member) error {
		if err := u.open(r, m); err != nil || m.size > 1<<20 {
			return err
		}
		plain, err := io.ReadAll(u)
		if err != nil {
			return err
		}
		if files++; int64(len(plain)) != m.size {
			t.Errorf("%s has %d bytes, want %d", name, len(plain), m.size)
		}
		if !asGzip {
			return nil
		}
		var b bytes.Buffer
		m.writeGzip(&b, r)
		z, err := gzip.NewReader(&b)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := io.ReadAll(z); err != nil || !bytes.Equal(got, plain) {
			t.Errorf("%s as gzip: %d bytes, %v", name, len(got), err)
		}
		return nil
	})
	return files
}

func TestDamagedZip(t *testing.T) {
	good := zipOf("A.json", feedOf(1), "B.json", feedOf(2))
	for i := range good {
		bad := []byte(good)
		bad[i] ^= 0x40
		x := newIndex()
		err := x.readZip(t.Context(), io.NewSectionReader(bytes.NewReader(bad), 0, int64(len(bad))))
		if inName := strings.Contains(good[max(i-5, 0):min(i+6, len(good))], ".json"); err == nil && x.Len() != 3 && !inName {
			t.Errorf("with byte %d changed, the feed has %d of 3 entries", i, x.Len())
		}
	}
}
