package diff

import (
	"archive/zip"
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/web/browse"
)

type texts = map[string]string

func open(t *testing.T, files texts) *browse.Module {
	var b bytes.Buffer
	z := zip.NewWriter(&b)
	for name, text := range files {
		w, _ := z.Create("a.org/m@v1.0.0/" + name) // writes to memory do not fail
		_, _ = w.Write([]byte(text))
	}
	_ = z.Close()
	mv := module.Version{Path: "a.org/m", Version: "v1.0.0"}
	m, err := browse.NewLibrary(1<<20).Open(mv, artifact.RefOf(b.Bytes()), bytes.NewReader(b.Bytes()), nil)
	if err != nil {
		t.Fatal(err)
	}
	return m
}

// withFixedCRC appends the CRC-32 of text. All such texts have the same CRC-32.
func withFixedCRC(text string) string {
	return string(binary.LittleEndian.AppendUint32([]byte(text), crc32.ChecksumIEEE([]byte(text))))
}

func TestNewImports(t *testing.T) {
	t.Parallel()
	const p, exec, ignore = "package p\n", "package p\nimport \"os/exec\"\n", "//go:build ignore\n\n"
	for name, c := range map[string]struct {
		from, to texts
		want     string
	}{
		"kept":             {texts{"a.go": exec}, texts{"a.go": exec + "var A int"}, ""},
		"test":             {nil, texts{"a_test.go": exec}, ""},
		"not an import":    {nil, texts{"a.go": p + `import "network"; const a = "net"`}, ""},
		"escapes":          {nil, texts{"a.go": p + "import (_ \"os/\\x65xec\"; . `net/http`)"}, "os/exec net/http"},
		"system calls":     {nil, texts{"a.go": p + `import ("plugin"; "syscall")`}, "plugin syscall"},
		"x/sys":            {nil, texts{"a.go": p + `import "golang.org/x/sys/unix"`}, "golang.org/x/sys/unix"},
		"parsers":          {nil, texts{"a.go": p + `import ("net/url"; "net/netip")`}, ""},
		"hidden directory": {nil, texts{"testdata/_x/a_plan9.go": p + `import "unsafe"`}, "unsafe"},
		"second file":      {texts{"a.go": exec}, texts{"a.go": exec, "b.go": exec}, "os/exec known"},
		"other package":    {texts{"a.go": exec}, texts{"a.go": exec, "b/b.go": exec}, "os/exec"},
		"after generator":  {texts{"gen.go": ignore + exec}, texts{"gen.go": ignore + exec, "a.go": exec}, "os/exec"},
		"tag is dropped":   {texts{"gen.go": ignore + exec}, texts{"gen.go": exec}, "os/exec"},
		"same CRC": {texts{"a.go": withFixedCRC(p + `import "fmt" //`)},
			texts{"a.go": withFixedCRC(p + `import "net" //`)}, "net"},
		"name at the end of a read": {nil,
			texts{"a.go": p + "import" + strings.Repeat(" ", 8<<10-len(p+"importvar")) + `various "net"`}, "net"},
	} {
		r, err := compare(t.Context(), open(t, c.from), open(t, c.to), time.Hour)
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, imp := range r.Imports {
			if got = append(got, imp.Path); imp.Known {
				got = append(got, "known")
			}
		}
		if strings.Join(got, " ") != c.want || len(r.Unchecked) > 0 {
			t.Errorf("%s: got %q, unchecked %q; want %q", name, got, r.Unchecked, c.want)
		}
	}
}

func TestTimeLimitNamesUncheckedFiles(t *testing.T) {
	t.Parallel()
	r, err := compare(t.Context(), open(t, texts{"a.go": "package a"}), open(t, texts{"a.go": "package a", "b.go": ""}), 0)
	if err != nil || !slices.Equal(r.Unchecked, []string{"a.go", "b.go"}) || len(r.Limits) != 2 {
		t.Errorf("got %+v, %v", r, err)
	}
}

// The hunks turn one text into the other, also where package lcs gives up.
func TestHunks(t *testing.T) {
	t.Parallel()
	random := rand.New(rand.NewPCG(1, 2))
	for range 300 {
		var a, b, got []string
		for kinds, rate, n := 2+random.IntN(500), 2+random.IntN(20), random.IntN(600); n > 0; n-- {
			line := fmt.Sprint(random.IntN(kinds))
			if random.IntN(rate) > 0 {
				a = append(a, line)
			}
			if random.IntN(rate) > 0 {
				b = append(b, line)
			}
		}
		text, used := new(Text), 0
		text.addHunks(a, b, 10_000)
		for _, l := range slices.Concat(text.Hunks...) {
			if l.From > 0 {
				got, used = append(got, a[used:l.From-1]...), l.From
			}
			if l.To > 0 {
				if got = append(got, l.Text); len(got) != l.To {
					t.Fatalf("line %d has the number %d", len(got), l.To)
				}
			}
		}
		if got = append(got, a[used:]...); !slices.Equal(got, b) {
			t.Fatalf("the hunks turn %q into %q, want %q", a, got, b)
		}
	}
}

func TestManyEditsStayExact(t *testing.T) {
	t.Parallel()
	var a, b []string
	for i := range 5000 {
		a, b = append(a, fmt.Sprint("same", i), "old"), append(b, fmt.Sprint("same", i), "new")
	}
	var text Text
	if text.addHunks(a, b, 10); text.Added != 5000 || text.Removed != 5000 || !text.Cut {
		t.Errorf("got %+v", text)
	}
}
