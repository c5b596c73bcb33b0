package e2e

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/upstream/git/gittest"
)

// The private modules of a siteWorld. Sites have no right to hiddenTwin, so they get no rule about it.
const (
	vanityModule = "go.example.test/sdk"
	hiddenTwin   = "git.example.test/shop/sdk"
	teamModule   = harness.CompanyHost + "/team/lib"
	movedModule  = harness.CompanyHost + "/team/moved"
	movedTo      = harness.CompanyHost + "/other/moved"
	siteRight    = harness.CompanyHost + ",go.example.test"
)

// markerModule shows which rules a site has. Each change refuses one more of its versions.
const markerModule = "example.com/marker"

// Short texts that count as licences.
const (
	apacheNotice = "Licensed under the Apache License, Version 2.0"
	buslTitle    = "Business Source License 1.1"
)

// siteWorld makes random modules, rules, removals and readers at a centre.
type siteWorld struct {
	*branchOffice
	rand   *rand.Rand
	config string // the flag with the private entries
	host   *gittest.Host

	paths    []string
	tags     map[string]int   // the number of tags, by path
	versions []module.Version // tags and pseudo-versions
	removed  []module.Version
	readers  []string // tokens; the first one reads all, and stays valid
	policy   string
	changes  int
}

func newSiteWorld(o *branchOffice, seed uint64) *siteWorld {
	w := &siteWorld{branchOffice: o, rand: rand.New(rand.NewPCG(seed, 0)), tags: map[string]int{vanityModule: 2},
		paths: []string{"example.com/a", "example.com/b", "example.com/c", "example.com/d", teamModule, movedModule}}
	for _, path := range slices.Repeat(w.paths, 2) {
		w.release(path)
	}

	w.host = gittest.New(o.T)
	w.config = o.PrivateFlag(twinEntries(w.host)...)
	w.versions = append(w.versions, tagOf(vanityModule, 0), tagOf(vanityModule, 1))
	o.MustStop(o.centre)
	o.centre = o.Start(w.config, "--list-ttl", "1ms", "--not-found-ttl", "1ms", "--no-look-ahead")
	o.connect()

	w.readers = []string{o.AddReadToken("all", "*"), "", o.AddReadToken("reader0", harness.CompanyHost+"/team")}
	return w
}

// twinEntries creates a repository with two tags, and returns two entries that lead to it.
func twinEntries(h *gittest.Host) []string {
	h.Create("shop/sdk",
		gittest.Commit{Files: map[string]string{"go.mod": "module " + vanityModule + "\n"}, Tags: []string{"v1.0.0"}},
		gittest.Commit{Files: map[string]string{"a.go": "package sdk\n"}, Tags: []string{"v1.1.0"}})

	return []string{fmt.Sprintf("{match: git.example.test/*/*, git: 'file://%s/{path}'}", h.Dir),
		fmt.Sprintf("{match: %s, git: 'file://%s/shop/sdk'}", vanityModule, h.Dir)}
}

func tagOf(path string, n int) module.Version {
	return module.Version{Path: path, Version: fmt.Sprintf("v1.%d.0", n)}
}

func oneOf[T any](r *rand.Rand, all ...T) T { return all[r.IntN(len(all))] }

// release adds the next tag of a module, and sometimes a pseudo-version of its commit.
func (w *siteWorld) release(path string) {
	n, commit := w.tags[path], fmt.Sprintf("%012x", w.rand.Uint64()>>16)
	w.tags[path]++

	mod, origin := "module "+path+"\n", fmt.Sprintf(`"Hash":%q`, commit+strings.Repeat("0", 28))
	if n > 0 && w.rand.IntN(2) == 0 {
		mod += "retract " + tagOf(path, n-1).Version + "\n"
	}
	if path == movedModule {
		origin += fmt.Sprintf(`,"ReadAs":%q`, movedTo)
	}

	add := w.Add
	if strings.HasPrefix(path, harness.CompanyHost) {
		add = w.Vault.Add
	}
	licence := "-- LICENSE --\n" + oneOf(w.rand, apacheNotice, apacheNotice, apacheNotice, buslTitle, "") + "\n"
	names := []string{tagOf(path, n).Version, module.PseudoVersion("", "", time.Unix(1.7e9+int64(n), 0), commit)}
	for _, v := range names[:1+w.rand.IntN(2)] {
		const archive = "%s@%s\n-- go.mod --\n%s-- cmd/x.go --\npackage main\n-- .info --\n{\"Version\":%[2]q,\"Origin\":{%[4]s}}\n"
		w.versions = append(w.versions, add(fmt.Sprintf(archive, path, v, mod, origin)+licence))
	}
}

// someTag returns an existing tag, under any path of its module.
func (w *siteWorld) someTag() module.Version {
	path := oneOf(w.rand, w.versions...).Path
	tag := tagOf(path, w.rand.IntN(w.tags[path]))
	if other := map[string]string{vanityModule: hiddenTwin, movedModule: movedTo}[path]; other != "" {
		tag.Path = oneOf(w.rand, path, other, other)
	}
	return tag
}

// isUntagged reports whether the tag of the version [untagged] is deleted. It goes, returns and goes.
func (w *siteWorld) isUntagged() bool { return w.changes%3 != 0 }

var untagged = tagOf(vanityModule, 0)

// change releases versions, and changes a tag, the policy, the removals and the readers.
func (w *siteWorld) change() {
	w.changes++
	for range 3 {
		w.release(oneOf(w.rand, w.paths...))
	}

	if w.isUntagged() {
		w.host.Git("shop/sdk", nil, "update-ref", "-d", "refs/tags/"+untagged.Version)
	} else {
		w.host.Git("shop/sdk", nil, "tag", "--force", untagged.Version, "main~")
	}

	w.policy = w.somePolicy()
	w.T.Logf("change %d:\n%s", w.changes, w.policy)
	w.runAtCentre("policy", "apply", w.Write("policy.yaml", w.policy))

	if len(w.removed) > 0 && w.rand.IntN(2) == 0 {
		w.T.Log(w.runAtCentre("remove", w.removed[0].String(), "--undo", "--reason", "a mistake"))
		w.removed = nil // an undo also covers the other names of the content
	} else {
		w.removed = append(w.removed, w.someTag())
		w.T.Log(w.runAtCentre("remove", w.removed[len(w.removed)-1].String(), "--reason", "a secret", "--yes"))
	}

	w.runAtCentre("token", "revoke", fmt.Sprint("reader", w.changes-1))
	right := oneOf(w.rand, harness.CompanyHost, harness.CompanyHost+"/team", vanityModule)
	w.readers = append(w.readers, w.AddReadToken(fmt.Sprint("reader", w.changes), right))
}

func (w *siteWorld) somePolicy() string {
	advisories := []string{rated(advisoryFixedIn(9, tagOf(markerModule, w.changes)), "CRITICAL")}
	for i, path := range w.paths {
		if fix := tagOf(path, 1+w.rand.IntN(w.tags[path])); w.rand.IntN(2) == 0 { // the fix may not exist yet
			advisories = append(advisories, rated(advisoryFixedIn(i, fix), oneOf(w.rand, "", "LOW", "HIGH")))
		}
	}
	feed := w.Write(fmt.Sprint("feed", w.changes), "["+strings.Join(advisories, ",")+"]")

	text := fmt.Sprintf("rules:\n- {advisories: %s, refuse: %s%s}\n", feed, oneOf(w.rand, "fixable", "fixable", "fixable", "all"),
		oneOf(w.rand, "", ", severity: high", ", severity: high, unrated: allow"))
	if w.changes != 2 { // the rule comes, goes and returns
		text += fmt.Sprintf("- {licenses: [Apache-2.0], unknown: %s, except: %s}\n", oneOf(w.rand, "allow", "refuse"), markerModule)
	}

	const hold = "- {hold: '*', for: 7d, except: [" + markerModule + "]"
	text += oneOf(w.rand, "", hold+"}\n", hold+"}\n", hold+", fixes: exempt}\n")
	for range 3 {
		tag := w.someTag()
		text += fmt.Sprintf("- {deny: %s, versions: '%s%s'}\n", tag.Path, oneOf(w.rand, "", "", ">="), tag.Version)
	}

	tag, until := w.someTag(), time.Now().AddDate(0, 0, 7).Format(time.DateOnly)
	return text + fmt.Sprintf("waivers:\n- {module: %s, versions: %s, owner: team, reason: urgent, until: %s}\n", tag.Path, tag.Version, until)
}

// advisoryFixedIn returns an OSV entry that affects the tags of a module before fix.
func advisoryFixedIn(id int, fix module.Version) string {
	return fmt.Sprintf(`{"id":"GO-2030-%04d","modified":"2024-01-01T00:00:00Z","affected":[{"package":{"name":%q,"ecosystem":"Go"},`+
		`"ranges":[{"type":"SEMVER","events":[{"introduced":"1.0.0"},{"fixed":%q}]}]}]}`, id, fix.Path, fix.Version[1:])
}

// rated adds a severity to an OSV entry.
func rated(entry, severity string) string {
	return fmt.Sprintf(`{"database_specific":{"severity":%q},%s`, severity, entry[1:])
}

// files returns the paths of all artifacts.
func (w *siteWorld) files() (all []string) {
	for _, m := range w.versions {
		all = append(all, infoAt(m), modAt(m), zipAt(m))
	}
	return all
}

// searches returns the requests with which the go command finds a version and a package.
func (w *siteWorld) searches() (all []string) {
	for _, path := range w.paths {
		all = append(all, "/"+path+"/@v/list", "/"+path+"/@latest", "/"+path+"/cmd/@v/list")
	}
	return all
}

func infoAt(m module.Version) string { return strings.TrimSuffix(modAt(m), "mod") + "info" }
