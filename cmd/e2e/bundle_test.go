//go:build long

package e2e

import (
	"archive/tar"
	"bytes"
	"crypto/rand"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"filippo.io/age"
	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/feature/bundle"
	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest"
	"modmirror/replicate/cluster"
)

func newAirGap(t *testing.T) airGap { return airGap{harness.NewCompany(t, 0)} }

func (g airGap) dryRun(code int, args ...string) string {
	g.T.Helper()
	return g.wantExit(code, append([]string{"import", "--dry-run", "--sumdb", g.DB.Key(), "--data-dir", g.file("none")}, args...)...)
}

// alter writes a copy of a bundle in which files have other bytes. If relist is set, the list of
// contents has their sizes and digests, as an attacker would write it.
func (g airGap) alter(from, to string, relist bool, change func(name string, data []byte) []byte) string {
	g.T.Helper()
	check := func(err error) {
		if err != nil {
			g.T.Fatal(err)
		}
	}
	files, in := map[string][]byte{}, tar.NewReader(strings.NewReader(harness.ReadFile(g.T, g.file(from))))
	var names []string
	for h, err := in.Next(); err != io.EOF; h, err = in.Next() {
		check(err)
		data, err := io.ReadAll(in)
		check(err)
		names, files[h.Name] = append(names, h.Name), change(h.Name, data)
	}
	if relist {
		header, _, _ := strings.Cut(string(files[bundle.ContentsName]), "\n\n")
		text := []byte(header + "\n\n")
		for _, name := range names[2:] { // after the list and its signature
			text = append(text, bundle.File{Name: name, Ref: artifact.RefOf(files[name])}.Line()...)
		}
		files[bundle.ContentsName] = text
	}
	var out bytes.Buffer
	w := tar.NewWriter(&out)
	for _, name := range names {
		if files[name] != nil {
			check(w.WriteHeader(&tar.Header{Name: name, Size: int64(len(files[name]))}))
			_, err := w.Write(files[name])
			check(err)
		}
	}
	check(w.Close())
	return g.Write(to, out.String())
}

func replacing(name string, with []byte) func(string, []byte) []byte {
	return func(other string, data []byte) []byte {
		if strings.HasSuffix(other, name) {
			return with
		}
		return data
	}
}

func zipOf(mv module.Version) string { return harness.ArtifactPath(mv, artifact.Zip) }

// refuseByAdvisory makes an advisory of the outer mirror refuse mv, and returns the file of the
// feed.
func (g airGap) refuseByAdvisory(outer *harness.Process, mv module.Version) string {
	g.T.Helper()
	const advisory = `[{"id":"MAL-2030-1","affected":[{"package":{"ecosystem":"Go","name":%q},"versions":[%q]}]}]`
	feed := g.Write("feed.json", fmt.Sprintf(advisory, mv.Path, mv.Version[1:]))
	g.MustRun("policy", "apply", g.Write("policy.yaml", "rules: [{advisories: "+feed+"}]"), "--data-dir", g.Data)
	g.WaitStatus(outer, zipOf(mv), http.StatusForbidden)
	return feed
}

// Bundles may be skipped, come late and repeat. Each node then has all tiles and advisories.
func TestBundlesInAnyOrder(t *testing.T) {
	t.Parallel()
	g := airGap{harness.NewCompany(t, 3)}
	g.Source = []string{"--offline", "--sumdb", g.DB.Key(), "--raft-profile", "lan"}
	outer := g.Start()
	var all []module.Version
	gomod := "module app\n\ngo 1.16\n"
	for i, growth := range []int{100, 300, 66_000} {
		g.DB.Grow(growth)
		mv := g.AddPublic(fmt.Sprint("m", i))
		all, gomod = append(all, mv), gomod+"require "+mv.Path+" v1.0.0\n"
		g.DB.Grow(5)
		g.WantStatus(outer, harness.ArtifactPath(mv, artifact.Mod), http.StatusOK)
		g.WantStatus(outer, zipOf(mv), http.StatusOK)
		from := "--all"
		if i > 0 {
			from = "--since=" + g.file(fmt.Sprint(i-1, ".tar"))
		}
		g.WantContains(g.export(exitOK, fmt.Sprint(i, ".tar"), from), "versions: 1,")
	}
	g.StartNodes()
	g.WaitVoters(3)
	importAt := func(wantCode int, n *harness.Node, bundle string) string {
		return g.wantExit(wantCode, g.ArgsFor(n, "import", g.file(bundle), g.keyFlag())...)
	}
	g.WantContains(importAt(exitOK, g.Nodes[0], "0.tar"), "1 imported")
	g.WantContains(importAt(exitFailure, g.Nodes[0], "2.tar"), "1 imported", "this mirror has not imported it")
	g.WaitInSync()
	g.Nodes[0].Kill()
	g.WaitView(g.Nodes[1], "a leader that runs", func(v cluster.View) bool {
		return slices.ContainsFunc(v.Nodes, func(m cluster.MemberView) bool { return m.Leader && m.Name != g.Nodes[0].Name })
	})
	g.WantContains(importAt(exitOK, g.Nodes[1], "1.tar"), "1 imported")
	g.WantContains(importAt(exitOK, g.Nodes[2], "2.tar"), "0 imported", "1 already stored")
	g.StartNodes(g.Nodes[0])
	for _, n := range g.Nodes {
		for _, mv := range all {
			g.WaitStatus(n.Process, "/cached-only/sumdb/"+harness.DatabaseName+"/lookup/"+mv.String(), http.StatusOK)
		}
	}
	if _, err := g.Download(g.Nodes[0].URL, gomod); err != nil {
		t.Error(err)
	}

	g.refuseByAdvisory(outer, all[0])
	g.export(exitOK, "3.tar", "--with-rules")
	g.WaitView(g.Nodes[1], "three nodes that run", func(v cluster.View) bool {
		return !slices.ContainsFunc(v.Nodes, func(m cluster.MemberView) bool { return !m.Alive })
	})
	importAt(exitOK, g.Nodes[1], "3.tar")
	for _, n := range g.Nodes {
		g.WantResponse(n.Process, zipOf(all[0]), http.StatusForbidden, "MAL-2030-1")
	}
}

// A mirror whose tree the exporter never had learns what to ask for. A forked database freezes it.
func TestBundleFromAnotherTree(t *testing.T) {
	t.Parallel()
	g := newAirGap(t)
	old := g.AddPublic("early")
	g.DB.Grow(600)
	forked := g.DB.Fork(300)
	first := g.Start()
	g.export(exitOK, "first.tar", g.AddPublic("first").String())
	size, key := g.DB.Size(), harness.ReadFile(t, g.file("exporter.key"))
	inner, importBundle := g.startOffline("inner")
	importBundle(exitOK, g.file("first.tar"), "--exporter-key", strings.TrimSpace(key))
	first.Kill()

	g.Data = g.file("second")
	g.DB.Grow(1000)
	late := g.AddPublic("late")
	second := g.Start()
	g.export(exitOK, "gap.tar", old.String(), late.String())
	g.WantContains(importBundle(exitFailure, g.file("gap.tar"), g.keyFlag()), fmt.Sprint("--inner-tree ", size), "1 imported", "gap        "+late.String())
	g.export(exitOK, "joined.tar", late.String(), fmt.Sprint("--inner-tree=", size))
	importBundle(exitOK, g.file("joined.tar"), g.keyFlag())
	g.WantStatus(inner, zipOf(late), http.StatusOK)
	second.Kill()

	g.Data, size = g.file("third"), g.DB.Size()
	evil := g.Upstream.Add(harness.CompanyArchive("example.com/evil"))
	zip, mod := g.Upstream.Sums(evil)
	forked.Add(module.Version{Path: "example.com/other", Version: "v1.0.0"}, zip, mod)
	forked.Grow(2000)
	forked.Add(evil, zip, mod)
	g.DB.AnswerAs(forked)
	g.Start()
	g.export(exitOK, "fork.tar", evil.String(), fmt.Sprint("--inner-tree=", size))
	g.WantContains(importBundle(exitFailure, g.file("fork.tar"), g.keyFlag()), "two histories")
	g.WantStatus(inner, zipOf(evil), http.StatusNotFound)
	g.WantStatus(inner, "/sumdb/"+harness.DatabaseName+"/lookup/"+late.String(), http.StatusOK)
}

func TestDamagedBundle(t *testing.T) {
	t.Parallel()
	g := newAirGap(t)
	a, b, z := g.AddPublic("a"), g.AddPublic("b"), g.AddPublic("z")
	g.Start()
	g.export(exitOK, "good.tar", a.String(), b.String(), z.String())
	g.WantContains(g.dryRun(exitOK, g.file("good.tar"), g.keyFlag()), "3 verified")
	inner, importBundle := g.startOffline("inner")

	good := harness.ReadFile(t, g.file("good.tar"))
	otherZip := mirrortest.Zip(z, map[string]string{"go.mod": "module example.com/z\n", "evil.go": "package z\n"})
	flip := func(suffix string) func(string, []byte) []byte {
		return func(name string, data []byte) []byte {
			if strings.Contains(name, suffix) {
				data[len(data)/2] ^= 1
			}
			return data
		}
	}
	forgedRecord := func(name string, data []byte) []byte {
		if zip, _ := g.Upstream.Sums(z); strings.HasSuffix(name, z.String()) {
			return bytes.Replace(data, []byte(zip), []byte(mirrortest.ZipSum(otherZip)), 1)
		}
		return replacing(zipOf(z)[1:], otherZip)(name, data)
	}
	for _, tt := range []struct {
		name, file, key, want string
	}{
		{"tile", g.alter("good.tar", "1", true, flip("/tile/")), "", "do not lead to the signed root"},
		{"contents", g.alter("good.tar", "2", true, flip("z/@v/v1.0.0.info")), g.keyFlag(), "was changed after the export"},
		{"other zip", g.alter("good.tar", "3", true, replacing(zipOf(z)[1:], otherZip)), "", "invalid    example.com/z@v1.0.0: the zip has h1:"},
		{"record", g.alter("good.tar", "4", true, forgedRecord), "", "invalid    example.com/z@v1.0.0: record"},
		{"info", g.alter("good.tar", "5", false, flip("z/@v/v1.0.0.info")), g.keyFlag(), "invalid    example.com/z@v1.0.0"},
		{"cut", g.Write("6", good[:strings.LastIndex(good, "PK\x05\x06")]), g.keyFlag(), "truncated"},
		{"scanner", g.alter("good.tar", "7", false, replacing(zipOf(z)[1:], nil)), g.keyFlag(), "its zip is not in the archive"},
	} {
		t.Log(tt.name)
		args := slices.DeleteFunc([]string{tt.file, tt.key}, func(s string) bool { return s == "" })
		g.WantContains(g.dryRun(exitFailure, args...), tt.want)
		g.WantContains(importBundle(exitFailure, args...), tt.want)
		g.WantStatus(inner, zipOf(z), http.StatusNotFound)
	}
	g.WantStatus(inner, zipOf(b), http.StatusOK)
	g.WantContains(importBundle(exitOK, g.file("good.tar"), g.keyFlag()), "1 imported", "2 already stored")
}

// Private modules, infos and rules need the request at the export and the key at the import.
func TestBundleWithPrivateModulesAndRules(t *testing.T) {
	t.Parallel()
	g := newAirGap(t)
	lib, bad, flawed, secret := g.AddPublic("lib"), g.AddPublic("bad"), g.AddPublic("flawed"), g.AddPrivate("open/secret")
	entries := g.PrivateFlag()
	outer := g.Start(entries)
	all := []string{lib.String(), bad.String(), flawed.String(), secret.String()}
	g.WantContains(g.export(exitFailure, "public.tar", all...), "left out "+secret.String()+": it is private")
	g.WantContains(g.export(exitOK, "public2.tar", "--all"), "versions: 3,")
	if strings.Contains(harness.ReadFile(t, g.file("public.tar"))+harness.ReadFile(t, g.file("public2.tar")), harness.CompanyHost) {
		t.Error("a bundle names a private module without --with-private")
	}
	g.MustRun("policy", "apply", g.Write("policy.yaml", "rules: [{deny: example.com/unrelated, reason: none}]"), "--data-dir", g.Data)
	g.export(exitOK, "old.tar", append(all, "--with-private", harness.CompanyHost, "--with-rules")...)

	inner, importBundle := g.startOffline("inner", entries, g.KeyFlag())
	g.WantContains(importBundle(exitFailure, g.file("old.tar")), "3 imported", "unsigned   "+secret.String(), "4 .info files, 4 version lists, the rules")
	g.WantStatus(inner, zipOf(secret), http.StatusNotFound)
	_, key, _ := strings.Cut(g.export(exitOK, "next.tar", "--since", g.file("old.tar")), "\nimport with")
	g.WantContains(importBundle(exitOK, g.file("next.tar")), "0 imported")
	g.WantContains(importBundle(exitFailure, g.file("next.tar"),
		"--exporter-key", g.Write("line.key", "import with"+key)), "gap        bundle")
	importBundle(exitOK, g.file("old.tar"), g.file("next.tar"), g.keyFlag())
	importBundle(exitOK, g.file("next.tar"), g.keyFlag())
	if err := g.Laptop(inner.URL, []module.Version{lib, secret}).Download(); err != nil {
		t.Errorf("with the own checksum database of the inner mirror: %v", err)
	}
	info := harness.ArtifactPath(lib, artifact.Info)
	g.WantResponse(inner, info, http.StatusOK, g.WantStatus(outer, info, http.StatusOK))

	feed := g.refuseByAdvisory(outer, flawed)
	g.MustRun("remove", bad.String(), "--reason", "leaks a key", "--yes", "--data-dir", g.Data)
	g.WantContains(g.export(exitFailure, "new.tar", "--with-rules", g.Write("list", bad.Path+" v1.0.0\n"+flawed.Path+" v1.0.0\n")), "leaks a key", "MAL-2030-1")
	if strings.Contains(harness.ReadFile(t, g.file("new.tar")), ".zip") {
		t.Error("a bundle has a zip that the mirror refuses")
	}
	if strings.Contains(harness.ReadFile(t, g.file("new.tar")), harness.CompanyHost) {
		t.Error("the rules of a bundle name the private entries")
	}
	if err := os.Remove(feed); err != nil {
		t.Fatal(err)
	}
	g.WantContains(importBundle(exitOK, g.file("new.tar"), g.keyFlag()), "rules: adopted")
	g.WantContains(importBundle(exitFailure, g.file("old.tar"), g.keyFlag()), "rules: older",
		"refused    "+bad.String())
	g.WantResponse(inner, zipOf(flawed), http.StatusForbidden, "MAL-2030-1")
	g.WantResponse(inner, zipOf(bad), http.StatusForbidden, "leaks a key")

	// An empty mirror still takes the go.mod of a refused version, which other builds may need.
	empty, importBundle := g.startOffline("empty")
	importBundle(exitOK, g.file("new.tar"), g.keyFlag())
	g.WantStatus(empty, harness.ArtifactPath(bad, artifact.Mod), http.StatusOK)
}

// The first content of a private version is permanent, and a public one never becomes that content.
func TestBundleContradictsPrivateLog(t *testing.T) {
	t.Parallel()
	g := newAirGap(t)
	secret, entries := g.AddPrivate("open/secret"), g.PrivateFlag()
	closed := g.AddPrivate("closed")
	first := g.Start(entries, "--require-login")
	g.export(exitOK, "first.tar", secret.String(), closed.String(), "--with-private=*")
	inner, importBundle := g.startOffline("inner", entries)
	g.WantContains(importBundle(exitOK, g.file("first.tar"), g.keyFlag()), "private: 2")
	g.WantStatus(inner, zipOf(closed), http.StatusUnauthorized)
	want := g.WantStatus(inner, zipOf(secret), http.StatusOK)
	first.Kill()

	g.Data = g.file("second")
	g.Vault.Add(harness.CompanyArchive(secret.Path) + "-- b.go --\npackage a\n")
	stranger := g.Add(harness.CompanyArchive(harness.CompanyHost + "/open/stranger"))
	g.Start("--config", g.Write("second.yaml", fmt.Sprintf("private: [{match: %s, upstream: %q}]", secret.Path, g.Vault.URL())))
	g.export(exitOK, "second.tar", secret.String(), stranger.String(), "--with-private=*")
	g.WantContains(importBundle(exitFailure, g.file("second.tar"), g.keyFlag()), "differs    "+secret.String(), "private in this mirror, and public in the bundle")
	g.WantResponse(inner, zipOf(secret), http.StatusOK, want)
	g.WantStatus(inner, zipOf(stranger), http.StatusNotFound)
}

func TestSplitAndEncryptedBundle(t *testing.T) {
	t.Parallel()
	g := newAirGap(t)
	identity, err := age.GenerateHybridIdentity()
	if err != nil {
		t.Fatal(err)
	}
	args := []string{"--split=150KB", "--recipient", identity.Recipient().String()}
	for i := range 3 {
		noise := make([]byte, 70_000) // does not compress, so each zip fills one part
		rand.Read(noise)
		args = append(args, g.Add(fmt.Sprintf("%s-- data --\n%s\n", harness.CompanyArchive(fmt.Sprint("example.com/big", i)), noise)).String())
	}
	g.Start()
	g.WantContains(g.export(exitFailure, "small.tar", append(args, "--split=100KB")...), "raise --split")
	id := regexp.MustCompile(`--since (\S+)`).FindStringSubmatch(g.export(exitOK, "b.tar.age", args...))[1]
	g.WantContains(g.export(exitUsage, "b-1of3.tar.age", "--all"), "exists")
	g.WantContains(g.export(exitUsage, "next.tar", "--since", g.file("b-1of3.tar.age")), "it is encrypted")
	g.WantContains(g.export(exitOK, "next.tar", "--since", id), "versions: 0,")
	parts, _ := filepath.Glob(g.file("b-?of3.tar.age"))
	for _, part := range parts {
		if text := harness.ReadFile(t, part); len(text) > 150_000 || strings.Contains(text, "example.com") {
			t.Errorf("%s has %d bytes, or is not encrypted", part, len(text))
		}
	}
	keys := []string{g.keyFlag(), "--identity", g.Write("identity", identity.String())}
	g.WantContains(g.dryRun(exitUsage, parts[0]), "--identity")
	g.WantContains(g.dryRun(exitOK, append(keys, parts...)...), "3 verified")
	_, importBundle := g.startOffline("inner")
	g.WantContains(importBundle(exitFailure, append(keys, parts[2], parts[0])...), "2 imported", "still missing: 2")
	g.WantContains(importBundle(exitOK, append(keys, parts[1], g.file("next.tar"))...), "1 imported")
	whole := harness.ReadFile(t, parts[0])
	g.WantContains(g.dryRun(exitFailure, append(keys, g.Write("cut", whole[:len(whole)-10]))...), "truncated")
}

// The inner mirror offers no retracted version, although it lacks the version that retracts.
func TestBundleListsAndWishes(t *testing.T) {
	t.Parallel()
	g := newAirGap(t)
	const path = "example.com/lib"
	for _, v := range []string{"v1.0.0", "v1.1.0"} {
		g.Add(path + "@" + v + "\n-- go.mod --\nmodule " + path + "\n")
	}
	// Its missing dependency keeps the export from adding this version.
	g.Add(path + "@v1.2.0\n-- go.mod --\nmodule " + path + "\nretract v1.1.0\nrequire example.com/gone v1.0.0\n")
	g.Start()
	g.WantContains(g.export(exitOK, "b.tar", path+"@v1.0.0", path+"@v1.1.0"),
		"versions: 3, of which 0 private and 1 without a zip")
	inner, importBundle := g.startOffline("inner")
	importBundle(exitOK, g.file("b.tar"), g.keyFlag())
	if list := g.WantStatus(inner, "/"+path+"/@v/list", http.StatusOK); list != "v1.0.0\n" {
		t.Errorf("the list is %q, want only v1.0.0", list)
	}

	// What a client asks for in vain comes with the next bundle. An empty list is no error.
	wanted := func() string { return g.Write("wanted.txt", g.MustRun("wanted", "--data-dir", g.file("inner"))) }
	g.export(exitOK, "c.tar", g.Write("wanted.txt", "# nothing\n"), "--since", g.file("b.tar"))
	missing := g.AddPublic("missing")
	g.WantStatus(inner, zipOf(missing), http.StatusNotFound)
	tool := g.Add("example.com/tool@v1.0.0\n-- cmd/gen/main.go --\npackage main\n")
	// "go install" asks for the list of a package's path.
	g.WantStatus(inner, "/"+tool.Path+"/cmd/gen/@v/list", http.StatusNotFound)
	g.WaitFor("the requests in the list", func() bool {
		list := harness.ReadFile(t, wanted())
		return strings.Contains(list, missing.Path) && strings.Contains(list, tool.Path+"/cmd/gen/...@latest")
	}, wanted)
	g.export(exitOK, "d.tar", wanted(), "--since", g.file("b.tar"))
	importBundle(exitOK, g.file("d.tar"), g.keyFlag())
	g.WantStatus(inner, zipOf(missing), http.StatusOK)
	g.WantStatus(inner, zipOf(tool), http.StatusOK)
}
