package pages

import (
	"fmt"
	"net/url"
	"os"
	"strings"
	"testing"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/web/stored"
)

func newLibraryNode(t *testing.T) *node {
	t.Parallel()
	n := newNode(t)
	n.add("a.org/net@v0.9.0", "spdy/a.go", "package spdy")
	n.add("a.org/net@v1.0.0", "http2/a.go", "// Package http2 speaks HTTP/2 in Österreich.\npackage http2\ntype Server struct{ Port int }",
		"http2/hpack/a.go", "package hpack", "internal/http2/a.go", "package http2", "testdata/http2/a.go", "package http2")
	n.add("a.org/Big/chi/v5@v5.0.0", "Middle/a.go", "package ware")
	n.add("gopkg.in/yaml.v3@v3.0.1", "a.go", "package yaml\nfunc Marshal()")
	return n
}

func TestSearchFindsPublicPackages(t *testing.T) {
	n := newLibraryNode(t)
	for text, want := range map[string]string{
		"http2":          "a.org/net/http2 a.org/net/http2/hpack a.org/net/internal/http2",
		"net/http2":      "a.org/net/http2 a.org/net/http2/hpack",
		"net hpack":      "a.org/net/http2/hpack",
		"net":            "a.org/net",
		"österreich":     "a.org/net/http2",
		"speaks HTTP/2":  "a.org/net/http2",
		"chi/middle":     "a.org/Big/chi/v5/Middle",
		"ware":           "a.org/Big/chi/v5/Middle",
		"spdy":           "",
		"speaks nothing": "",
	} {
		n.wantHits("", text, want, false)
	}

	if got := askJSON[searchResults](n, "", "/search?q=http2").Hits[0].Synopsis; got != "Package http2 speaks HTTP/2 in Österreich." {
		t.Errorf("the synopsis is %q", got)
	}
}

func TestLibraryRanksAboveNestedPackageOfItsName(t *testing.T) {
	n := newLibraryNode(t)
	n.add("a.org/testify@v1.0.0", "assert/yaml/a.go", "package yaml")
	n.wantHits("", "yaml", "gopkg.in/yaml.v3 a.org/testify/assert/yaml", false)
}

func TestPastedTextLeadsToThePage(t *testing.T) {
	n := newLibraryNode(t)
	n.stored.Add("a.org/nozip@v1.0.0", nil).Zip = nil
	for text, want := range map[string]string{
		"https://pkg.go.dev/a.org/net@v1/http2?GOOS=js#Server": "/pkg/a.org/net/http2@v1?GOOS=js#Server",
		"https://a.org/net/tree/main/http2/":                   "/pkg/a.org/net/http2",
		"\ta.org/net v0.9.0 // indirect":                       "/pkg/a.org/net@v0.9.0",

		"pkg.go.dev/a.org/net":        "/pkg/a.org/net",
		`h2 "a.org/net/http2"`:        "/pkg/a.org/net/http2",
		"go get -u a.org/net/...":     "/pkg/a.org/net",
		"a.org/net/http2.Server.Port": "/pkg/a.org/net/http2#Server.Port",
		"http2.Server":                "/pkg/a.org/net/http2@v1.0.0#Server",
		"gopkg.in/yaml.v3.Marshal":    "/pkg/gopkg.in/yaml.v3#Marshal",
		"A.org/big/CHI/v5/middle":     "/pkg/a.org/Big/chi/v5/Middle",
		"a.org/nozip":                 "/modules/a.org/nozip",
		"a.org/net/":                  "",
		"http2.Absent":                "",
		`" // @ #`:                    "",
	} {
		if w := n.ask("", "/search?q="+url.QueryEscape(text)); w.Header().Get("Location") != want || w.Code >= 400 {
			t.Errorf("%q: %d to %q, want %q", text, w.Code, w.Header().Get("Location"), want)
		}
	}

	for text, want := range map[string]string{
		"b.org/new/sub.Name": `action="/modules/b.org/new/sub"`,
		"net/http.Client":    `href="https://pkg.go.dev/net/http#Client"`,
	} {
		if page := n.ask("", "/search?q="+text).Body.String(); !strings.Contains(page, want) {
			t.Errorf("%s: the page lacks %s", text, want)
		}
	}
}

// The requirements of a private module count only for its readers.
func TestMostUsedComeFirst(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	n.add("x.org/app@v1.0.0", "go.mod", "require b.org/m v1.0.0")
	for _, path := range []string{"a.org/m", "b.org/m", "c.org/m"} {
		n.add(path+"@v1.0.0", "log/a.go", "package log")
	}
	n.add(corp+"m@v1.0.0", "log/a.go", "package log", "go.mod", "require c.org/m v1.0.0")

	n.wantHits("reader", "log", "corp/m/log c.org/m/log b.org/m/log a.org/m/log", false)
	n.wantHits("stranger", "log", "b.org/m/log a.org/m/log c.org/m/log", false)
}

func TestSearchHidesRefusedPublicPackages(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	n.add("a.org/m@v1.0.0", "subold/a.go", "package a")
	v := n.add("a.org/m@v1.1.0", "subnew/a.go", "package a")
	n.wantHits("", "sub", "a.org/m/subnew", false)

	v.Refusal = &artifact.PolicyError{Rule: "advisory"}
	n.change(func() { n.refused[parse("a.org/m@v1.1.0")] = true }) // without a new epoch
	n.wantHits("", "sub", "", false)
	n.wantHits("", "sub", "a.org/m/subold", false)
}

func TestSearchSparesTheBucket(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	n.inBucket = map[artifact.Digest]bool{}
	for i := range 25 {
		v := n.add(fmt.Sprintf("a.org/m%02d@v1.0.0", i), "sub/a.go", "package sub", "go.mod", "require a.org/m20 v1.0.0")
		n.inBucket[artifact.DigestOf(v.Zip)] = true
	}

	n.wantHits("", "sub", "a.org/m20/sub a.org/m00/sub", true)
	n.wantHits("", "3/sub", "", true)
	n.wantHits("", "m13/sub", "a.org/m13/sub", true)
	if n.bucketReads != 3 {
		t.Errorf("the index has read %d zips from the bucket, want 3", n.bucketReads)
	}

	n.change(func() { // from now on only the index's file has the packages
		for digest := range n.inBucket {
			delete(n.blobs, digest)
		}
	})
	n.start()
	n.wantHits("", "sub", "a.org/m20/sub a.org/m00/sub a.org/m13/sub", true)

	data, _ := os.ReadFile(n.file)
	if err := os.WriteFile(n.file, data[:len(data)-1], 0o600); err != nil {
		t.Fatal(err)
	}
	n.start()
	n.wantHits("", "sub", "", true)
}

func TestRemovalAmongManyVersions(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	for i := range 100 {
		n.add(fmt.Sprintf("a.org/m@v1.%d.0", i), fmt.Sprintf("sub%d/a.go", i), "package a")
	}
	n.wantHits("", "sub", "a.org/m/sub99", false)

	for i := 10; i < 100; i++ {
		n.remove(fmt.Sprintf("a.org/m@v1.%d.0", i))
	}
	n.wantHits("", "sub", "a.org/m/sub9", false)
}

func TestSearchReadsTheVersionOfThePages(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	n.add("a.org/m@v11.0.0+incompatible", "subancient/a.go", "package a")
	n.wantHits("", "sub", "a.org/m/subancient", false)

	n.add("a.org/m@v0.30.0", "subgood/a.go", "package a", "go.mod", "go 1.22")
	n.add("a.org/m@v0.31.0", "subbad/a.go", "package a", "go.mod", "retract v0.31.0")
	n.wantHits("", "sub", "a.org/m/subgood", false)
}

func TestSearchRanksWordsBeforeFragments(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	n.add("a.org/catalog@v1.0.0", "a.go", "package catalog")
	n.add("a.org/gate@v1.0.0", "a.go", "// Package gate has logic.\npackage gate")
	n.add("a.org/logrus@v1.0.0", "syslog/a.go", "package syslog")
	n.add("a.org/zap@v1.0.0", "a.go", "// Package zap does logging.\npackage zap")
	n.add("a.org/zerolog@v1.0.0", "a.go", "// Package zerolog is a logger.\npackage zerolog")
	n.add("z.org/go-log@v1.0.0")
	n.add(corp+"a@v1.0.0", "a.go", "package a\ntype Dialog int")
	n.add(corp+"b@v1.0.0", "a.go", "package b\nfunc NewLogger()")

	n.wantHits("reader", "log", "corp/b#NewLogger z.org/go-log a.org/logrus a.org/zap a.org/zerolog a.org/gate "+
		"corp/a#Dialog a.org/catalog a.org/logrus/syslog", false)
}

func TestAllModulesCanBeSorted(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	n.inventory.Modules = map[string]stored.Summary{
		"z.org/versions":  {Versions: 7},
		"z.org/size":      {Bytes: 500},
		"z.org/downloads": {Use: stored.Use{Downloads: 9}},
		"z.org/used":      {Use: stored.Use{LastUsed: time.Now()}},
		"a.org/name":      {},
	}
	for i := range hitsPerPage {
		n.inventory.Modules[fmt.Sprint("m.org/m", i)] = stored.Summary{}
	}
	for path := range n.inventory.Modules {
		n.add(path + "@v1.0.0")
	}

	for _, order := range moduleOrders[1:] {
		first := askJSON[searchResults](n, "", "/search?sort="+order.Key).Hits[0].Module
		if !strings.HasSuffix(first, "/"+order.Key) {
			t.Errorf("by %s, the first module is %s, want the one of that name", order.Key, first)
		}
	}
	for url, want := range map[string]string{
		"/search?sort=size":      `"Size">500 B`,
		"/search?sort=downloads": "sort=downloads&amp;page=2",
		"/search?sort=colour":    "want name, versions",
	} {
		if page := n.ask("", url).Body.String(); !strings.Contains(page, want) {
			t.Errorf("%s lacks %q:\n%s", url, want, page)
		}
	}
}
