package advisory

import (
	"archive/zip"
	"bufio"
	"bytes"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"reflect"
	"runtime"
	"strings"
	"testing"
	"time"

	"golang.org/x/mod/semver"
)

func osv(id, path, affected string) string {
	return fmt.Sprintf(`{"id":%q,"summary":"Crafted input makes the parser of %s allocate without a limit","aliases":["CVE-2026-10000","GHSA-aaaa-bbbb-cccc"],`+
		`"affected":[{"package":{"ecosystem":"Go","name":%[2]q},%s}]}`+"\n", id, path, affected)
}

func events(list string) string { return `"ranges":[{"type":"SEMVER","events":[` + list + `]}]` }

// feedOf returns n advisories about example.com/m0 and following.
func feedOf(n int) string {
	var b strings.Builder
	for i := range n {
		b.WriteString(osv(fmt.Sprint("GO-2026-", i), fmt.Sprint("example.com/m", i), events(`{"introduced":"0"},{"fixed":"1.2.0"},{"introduced":"1.3.0"},{"fixed":"1.3.4"}`)))
	}
	return b.String()
}

func zipOf(namesAndTexts ...string) string {
	var b bytes.Buffer
	z := zip.NewWriter(&b)
	for i := 0; i < len(namesAndTexts); i += 2 {
		w, _ := z.Create(namesAndTexts[i])
		io.WriteString(w, namesAndTexts[i+1])
	}
	z.Close()
	return b.String()
}

func write(t testing.TB, name, text string) string {
	if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return name
}

func parse(t testing.TB, text string) (*Index, error) {
	return readFile(t.Context(), write(t, filepath.Join(t.TempDir(), "feed"), text))
}

func TestMatch(t *testing.T) {
	for _, c := range []struct{ affected, yes, no string }{
		{events(`{"introduced":"0"}`), "v0.0.0-20200101000000-abcdefabcdef v9.0.0+incompatible", ""},
		{events(`{"introduced":"1.4.0"},{"fixed":"1.4.3"}`), "v1.4.0 v1.4.3-rc.1", "v1.4.0-rc.1 v1.4.3 v1.10.0"},
		{events(`{"fixed":"1.3.0"},{"introduced":"1.2.0"},{"fixed":"1.1.0"},{"introduced":"0"}`), "v1.0.0 v1.2.5", "v1.1.5 v1.3.0"},
		{events(`{"introduced":"0"},{"introduced":"1.1.0"},{"fixed":"1.1.0"},{"fixed":"1.2.0"}`), "v1.0.0 v1.1.0", "v1.2.0"},
		{events(`{"last_affected":"1.1.0"},{"introduced":"1.1.0"}`), "v1.1.0", "v1.0.0 v1.1.1"},
		{events(`{"introduced":"1.1.0"},{"fixed":"1.1.0"}`), "", "v1.1.0 v1.2.0"},
		{events(`{"introduced":"18.09"},{"fixed":"19.03.9"}`), "v19.3.8+incompatible", "v19.3.9+incompatible"},
		{events(`{"introduced":"0"},{"fixed":"RELEASE.2020"}`), "", "v1.0.0"},
		{events(`{"introduced":"0.20240101.9"},{"fixed":"0.20250101.1"}`), "v0.20240601.0", "v0.20230101.10 v0.20260101.0"},
		{`"versions":["1.0.0","v1.0.0","2.0.0"]`, "v1.0.0 v2.0.0+incompatible", "v1.0.1"},
		{`"versions":[]`, "v1.0.0", ""},
	} {
		x, err := parse(t, osv("A", "example.com/Big", c.affected))
		if err != nil {
			t.Fatal(err)
		}
		for want, list := range []string{c.no, c.yes} {
			for v := range strings.FieldsSeq(list) {
				if got := len(x.Match("example.com/Big", v)); got != want || x.Match("example.com/Big/sub", v) != nil {
					t.Errorf("%s: %d advisories for %s, want %d", c.affected, got, v, want)
				}
			}
		}
	}
}

func TestKindsOfEntries(t *testing.T) {
	with := func(field, entry string) string { return "{" + field + "," + entry[1:] }
	x, err := parse(t, osv("MAL-1", "a.io/m", `"x":0`)+with(`"database_specific":{"cwe_ids":["CWE-506"]}`, osv("GHSA-1", "a.io/m", `"x":0`))+
		osv("GO-1\n2", "a.io/m", `"x":0`)+with(`"withdrawn":"2026-01-01T00:00:00Z"`, osv("MAL-2", "a.io/m", `"x":0`))+
		strings.Replace(osv("MAL-3", "a.io/m", `"x":0`), `"Go"`, `"npm"`, 1)+osv("GO-3", "stdlib", events(`{"introduced":"1.26.0-0"},{"fixed":"1.26.2"}`)))
	if got := x.Match("a.io/m", "v1.0.0"); len(got) != 3 || !got[0].Malicious || !got[1].Malicious || got[2].Malicious || got[2].ID != "GO-1 2" {
		t.Errorf("Match = %+v, %v", got, err)
	}
	for v, want := range map[string]int{"1.25.9": 0, "1.26rc1": 1, "1.26.1": 1, "1.26.2": 0} {
		if got := x.Match("golang.org/toolchain", "v0.0.1-go"+v+".linux-amd64"); len(got) != want {
			t.Errorf("Go %s has %d advisories, want %d", v, len(got), want)
		}
	}
}

func TestNewReportOfMalware(t *testing.T) {
	x, err := parse(t, zipOf("osv/go/MAL-0000-lib.json", `{"id":"","published":"2026-05-13T03:09:00Z","details":"Steals\nkeys","aliases":["GHSA-1"],
		"affected":[{"package":{"ecosystem":"Go","name":"example.com/Big"},"versions":["v1.0.0"]}]}`))
	want := []*Advisory{{ID: "MAL-0000-lib", Summary: "Steals keys", Aliases: []string{"GHSA-1"}, Malicious: true,
		Published: time.Date(2026, 5, 13, 3, 9, 0, 0, time.UTC), modules: []string{"example.com/big"}}}
	for _, path := range []string{"example.com/Big", "example.com/big", "example.com/BIG"} {
		if got := x.Match(path, "v1.0.0"); !reflect.DeepEqual(got, want) {
			t.Errorf("Match(%s) = %+v, %v", path, got, err)
		}
	}
}

func TestFormats(t *testing.T) {
	a := feedOf(1)
	archive := zipOf("x/A.json", a, "B.JSON", a, "README", "text", "__MACOSX/._A.json", "\x00")
	utf16 := "\xff\xfe" + strings.Join(strings.Split(a+a, ""), "\x00") + "\x00"
	for _, text := range []string{a + a, a + strings.Replace(a, `"ecosystem":"Go",`, "", 1), "\ufeff\r\n [" + a + "," + a + "]\r\n", `{"vulns":[` + a + "," + a + "]}", "[" + a + "][]" + a, archive, utf16} {
		if x, err := parse(t, text); x.Len() != 2 {
			t.Errorf("%.40q has %d entries, want 2: %v", text, x.Len(), err)
		}
	}
	for _, text := range []string{"", "[]", "<html>", "[" + a, "[" + a + ",", a + "]", a + a[:50], archive[:len(archive)/2], zipOf("A.json", a, "B.json", "{"), osv("", "a.io/m", `"x":0`)} {
		if _, err := parse(t, text); err == nil {
			t.Errorf("%q is accepted", text)
		}
	}
}

func FuzzFeed(f *testing.F) {
	f.Add(feedOf(2), "v1.2.0-rc.1")
	f.Fuzz(func(t *testing.T, text, version string) {
		x := newIndex()
		if x.readJSON(t.Context(), bufio.NewReader(strings.NewReader(text)), "") != nil || version == "" || semver.Canonical(version) != version {
			return
		}
		for _, spans := range x.spans {
			for _, s := range spans {
				if got, want := pointOf(version).compare(*s.to), semver.Compare(version, s.to.version); got != want {
					t.Errorf("compare(%s, %s) = %d, want %d", version, s.to.version, got, want)
				}
			}
		}
	})
}

func liveHeap() int64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

// 100,000 advisories must need less than 100 MB, also while a refresh holds two copies.
func TestMemory(t *testing.T) {
	before := liveHeap()
	x, err := parse(t, feedOf(5000))
	if err != nil {
		t.Fatal(err)
	}
	if each := (liveHeap() - before) / int64(x.Len()); each > 420 {
		t.Errorf("%d bytes an advisory", each)
	}
	runtime.KeepAlive(x)
}

// BenchmarkMatch asks about the worst module of a large feed, one with 300 advisories.
func BenchmarkMatch(b *testing.B) {
	before, worst := liveHeap(), ""
	for i := range 300 {
		worst += osv(fmt.Sprint("W-", i), "example.com/worst", events(fmt.Sprintf(`{"introduced":"0"},{"fixed":"1.%d.1"}`, i)))
	}
	x, err := parse(b, feedOf(100_000)+worst)
	size := liveHeap() - before
	for b.Loop() {
		if len(x.Match("example.com/worst", "v1.299.0")) != 1 {
			b.Fatal("no match: ", err)
		}
	}
	b.ReportMetric(float64(size)/1e6, "MB")
}
