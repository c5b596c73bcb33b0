package bundle

import (
	"archive/tar"
	"bytes"
	"errors"
	"io"
	"iter"
	"slices"
	"strings"
	"testing"
	"time"

	"modmirror/mirror/artifact"
)

var sampleNames = []string{
	"sumdb/sum.example.com/db/supported",
	"sumdb/sum.example.com/db/latest",
	"sumdb/sum.example.com/db/tile/8/0/x001/002.p/7",
	"sumdb/sum.example.com/db/lookup/example.com/!upper@v1.0.0-!r!c1",
	"rules/rules.json",
	"rules/advisories/" + strings.Repeat("ab", 32),
	"example.com/!upper/@v/v1.0.0-!r!c1.mod",
	"example.com/" + strings.Repeat("long", 40) + "/@v/v2.0.0+incompatible.zip",
	"example.com/m/@v/list",
	"example.com/m/@latest",
}

func bodyOf(name string) []byte {
	if strings.HasSuffix(name, "/supported") {
		return nil
	}
	return []byte(name)
}

// sampleContents lists the sample's files, and more.
func sampleContents(more ...File) (text []byte, files []Entry) {
	for _, name := range sampleNames {
		files = append(files, Entry{File: File{name, artifact.RefOf(bodyOf(name))}})
	}
	for _, f := range more {
		files = append(files, Entry{File: f})
	}

	c := Contents{ID: NewID(time.Unix(1e9, 0)), Created: time.Unix(1e9, 0).UTC(), Part: 1, Parts: 2, Since: NewID(time.Unix(1e8, 0)),
		Databases: []Database{{"sum.example.com/db", 7}}}
	return textOf(c, slices.Values(files)), files
}

func textOf(c Contents, files iter.Seq[Entry]) []byte {
	text := c.Text()
	for f := range files {
		text = append(text, f.Line()...)
	}
	return text
}

func signedSample() Signed {
	text, files := sampleContents()
	return Signed{time.Unix(1e9, 0), io.NewSectionReader(bytes.NewReader(text), 0, int64(len(text))),
		[]byte("signature"), slices.Values(files)}
}

// readBack parses a list of contents, and formats it again.
func readBack(text []byte) ([]byte, error) {
	index := NewIndex("")
	defer index.Close()
	c, err := parseContents(bytes.NewReader(text), index)
	return textOf(c, index.Entries(0, index.End())), err
}

func sample(t testing.TB) []byte {
	var out bytes.Buffer
	open := func(f Entry) (io.Reader, error) { return bytes.NewReader(bodyOf(f.Name)), nil }
	if err := Write(&out, signedSample(), open); err != nil {
		t.Fatal(err)
	}
	return out.Bytes()
}

// readAll returns how many files of an archive can be read. Each must have its listed bytes.
func readAll(t testing.TB, archive []byte) (complete int, err error) {
	index := NewIndex("")
	defer index.Close()
	b, err := Read(t.Context(), bytes.NewReader(archive), int64(len(archive)), index)
	if err != nil {
		return 0, err
	}
	files, i := slices.Collect(index.Entries(0, b.listEnd)), 0
	for p := range b.Places {
		data, err := b.ReadFile(p)
		switch f := files[i]; {
		case err == nil && (p.Name() != f.Name || artifact.RefOf(data) != f.Ref):
			t.Errorf("%s reads as %s with %q", f.Name, p.Name(), data)
		case err == nil:
			complete++
		case !errors.Is(err, ErrMissing) && !errors.Is(err, ErrAltered):
			t.Errorf("%s: %v", f.Name, err)
		}
		i++
	}
	return complete, nil
}

func TestCutArchiveKeepsItsCompleteFiles(t *testing.T) {
	archive, last := sample(t), 0
	if len(archive)%recordSize != 0 {
		t.Errorf("the archive has %d bytes, which are no whole records", len(archive))
	}
	for end := 0; end < len(archive); end += 101 {
		complete, _ := readAll(t, archive[:end])
		if complete < last {
			t.Fatalf("%d bytes have %d files, and fewer bytes had %d", end, complete, last)
		}
		last = complete
	}
	if last != len(sampleNames) {
		t.Errorf("the whole archive has %d files, want %d", last, len(sampleNames))
	}
}

func TestAlteredFileCannotBeRead(t *testing.T) {
	archive := sample(t)
	archive[bytes.LastIndex(archive, []byte("@latest"))] = '#'
	if complete, err := readAll(t, archive); err != nil || complete != len(sampleNames)-1 {
		t.Errorf("%d files can be read, %v", complete, err)
	}
	err := Write(io.Discard, signedSample(), func(Entry) (io.Reader, error) { return bytes.NewReader(archive), nil })
	if !errors.Is(err, ErrAltered) {
		t.Errorf("Write of other bytes = %v", err)
	}
}

func TestForeignEntryRefusesTheBundle(t *testing.T) {
	archive := sample(t)
	end := (len(bytes.TrimRight(archive, "\x00"))/blockSize + 1) * blockSize
	withoutLast := end - 2*blockSize
	for want, tt := range map[string]struct {
		at int
		tar.Header
	}{
		"is not listed":         {end, tar.Header{Name: "../../etc/cron.d/job"}},
		"is not a regular file": {withoutLast, tar.Header{Name: "example.com/m/@latest", Typeflag: tar.TypeSymlink, Linkname: "/etc/passwd"}},
		"not a regular file":    {withoutLast, tar.Header{Name: "example.com/m/@latest", Typeflag: tar.TypeLink, Linkname: "CONTENTS"}},
		"twice":                 {end, tar.Header{Name: "example.com/m/@latest", Size: 21}},
		"bytes instead of 21":   {withoutLast, tar.Header{Name: "example.com/m/@latest", Size: 1 << 50}},
		"instead of CONTENTS":   {0, tar.Header{Name: "README"}},
		"the limit of 64MiB":    {0, tar.Header{Name: ContentsName, Size: 1 << 50}},
		`"CONTENTS" is not lis`: {end, tar.Header{Name: ContentsName}},
	} {
		out := bytes.NewBuffer(bytes.Clone(archive[:tt.at]))
		if err := tar.NewWriter(out).WriteHeader(&tt.Header); err != nil {
			t.Fatal(err)
		}
		if _, err := readAll(t, out.Bytes()); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("with the entry %s: %v, want %q", tt.Name, err, want)
		}
	}
}

func TestContentsRefusesForeignFiles(t *testing.T) {
	for _, f := range []File{
		{Name: "../example.com/m/@v/list"}, {Name: "/example.com/m/@v/list"}, {Name: "example.com/m/../n/@v/list"},
		{Name: "example.com/Upper/@v/list"}, {Name: "example.com/m/@v/main.info"}, {Name: "cached-only/example.com/n/@v/list"},
		{Name: "example.com/%6e/@v/list"}, {Name: "sumdb/other.example.com/latest"}, {Name: "sumdb/sum.example.com/db/tile/30/0/000"},
		{Name: "rules/other"}, {Name: ContentsName}, {Name: ""}, {Name: sampleNames[0]},
		{"example.com/n/@v/v1.0.0.zip", artifact.Ref{Size: artifact.MaxZip + 1}}, {"example.com/n/@v/list", artifact.Ref{Size: -1}},
	} {
		text, _ := sampleContents(f)
		if _, err := readBack(text); err == nil {
			t.Errorf("%q with %d bytes is accepted", f.Name, f.Size)
		}
	}
	if _, err := readBack([]byte(magic + "2\n")); err == nil || !strings.Contains(err.Error(), "upgrade") {
		t.Errorf("a later format: %v", err)
	}
}

func FuzzContents(f *testing.F) {
	text, _ := sampleContents()
	f.Add(text)
	f.Fuzz(func(t *testing.T, text []byte) {
		if again, err := readBack(text); err == nil && !bytes.Equal(again, text) {
			t.Errorf("%q reads back as %q", text, again)
		}
	})
}

func FuzzArchive(f *testing.F) {
	f.Add(sample(f))
	f.Fuzz(func(t *testing.T, archive []byte) { _, _ = readAll(t, archive) })
}
