package e2e

import (
	"flag"
	"fmt"
	"maps"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/mirrortest/poll"
)

var (
	sitesFirst = flag.Uint64("sites.first", 1, "the first seed of TestSitesAnswerAsCentre")
	sitesSeeds = flag.Uint64("sites.seeds", 1, "the number of its seeds")
)

const siteChanges = 4 // for each seed

// An edge, an edge that keeps everything, and a mirror with bundles give the answers of their centre,
// while random modules, tags, rules, removals and readers change. docs/reference-limits.md and the doc of
// package feature/edge list the intended differences.
func TestSitesAnswerAsCentre(t *testing.T) {
	t.Parallel()

	for seed := *sitesFirst; seed < *sitesFirst+*sitesSeeds; seed++ {
		t.Run(fmt.Sprint("seed", seed), func(t *testing.T) {
			t.Parallel()
			c := newComparison(t, seed)

			// Each step builds on the earlier ones. To reproduce a failure, run the whole seed.
			step := func(name string, compare func()) {
				if !c.Subtest(fmt.Sprintf("%s after change %d", name, c.changes), func(*testing.T) { compare() }) {
					t.FailNow()
				}
			}

			for range siteChanges {
				step("fetches through edges", c.compareFetches)
				step("offline mirror", c.compareBundle)

				c.change()
				step("files stored at edges", c.compareStored)
			}
			step("partitioned edges", c.compareCutOff)
		})
	}
}

// comparison is a centre with one site of each kind.
type comparison struct {
	*siteWorld
	cache, full, inner *comparedSite
	importBundle       func(code int, args ...string) string
}

type comparedSite struct {
	*harness.Process
	name   string
	served map[string]bool // the files that it has sent to a client
}

func newComparison(t *testing.T, seed uint64) *comparison {
	c := &comparison{siteWorld: newSiteWorld(newBranchOffice(t, siteRight), seed)}
	c.cache = &comparedSite{c.startSite("cache", "--cache-size=1GB"), "the edge", map[string]bool{}}
	c.full = &comparedSite{c.startSite("full", "--keep-all"), "the edge that keeps all", map[string]bool{}}

	for i := range siteChanges + 2 {
		m := c.Add(tagOf(markerModule, i).String() + "\n-- a.go --\npackage a\n")
		path := zipAt(m)
		if i > siteChanges { // a hold can refuse it
			path = infoAt(m)
		}
		c.WantStatus(c.cache.Process, path, http.StatusOK)
		c.WantStatus(c.full.Process, path, http.StatusOK)
	}

	inner, importBundle := airGap{c.Company}.startOffline("inner", c.config)
	innerData := filepath.Join(c.Dir, "inner")
	token := strings.TrimSpace(c.MustRun("token", "add", "all", "--read", "*", "--data-dir", innerData))
	c.inner = &comparedSite{harness.CompanyLogin(inner, token), "the offline mirror", nil}
	c.importBundle = importBundle
	return c
}

func (c *comparison) startSite(dir, kind string) *harness.Process {
	c.dir = filepath.Join(c.Dir, dir)
	return c.waitReady(c.launch("--edge", c.link.URL, kind, "--peer-listen", "127.0.0.1:0", "--list-ttl", "1ms",
		"--not-found-ttl", "1ms", "--no-look-ahead"))
}

// reply is the answer to a request. The texts of errors may differ between sites.
type reply struct {
	status int
	body   string
}

func (r reply) equals(o reply) bool {
	return r.status == o.status && (r.status != http.StatusOK || r.body == o.body)
}

func (c *comparison) ask(p *harness.Process, token, path string) reply {
	if token != "" {
		p = harness.CompanyLogin(p, token)
	}

	status, body := c.Get(p, path)
	if status == http.StatusTooManyRequests { // each node counts the requests with a revoked token itself
		status = http.StatusUnauthorized
	}
	return reply{status, body}
}

// askStored returns the centre's reply below /cached-only. Those checks do not look up commits and
// fixes, so an ordinary request decides if the site refuses a file.
func (c *comparison) askStored(path string, site reply) reply {
	r := c.ask(c.centre, c.readers[0], "/cached-only"+path)
	if r.status == http.StatusOK && site.status == http.StatusForbidden && slices.Contains(c.files(), path) {
		return c.ask(c.centre, c.readers[0], path)
	}
	return r
}

// waitFindings waits until both edges have the centre's last feed, and findings that were made after
// it. Equal replies do not prove that, because the former rules may give them too.
func (c *comparison) waitFindings() {
	waitRefused := func(path string) {
		for _, s := range []*comparedSite{c.cache, c.full} {
			c.WaitStatus(s.Process, "/cached-only"+path, http.StatusForbidden)
		}
	}

	waitRefused(zipAt(tagOf(markerModule, c.changes-1)))
	hold := "rules:\n- {hold: " + markerModule + ", for: 1d}\n"
	c.runAtCentre("policy", "apply", c.Write("policy.yaml", strings.Replace(c.policy, "rules:\n", hold, 1)))
	waitRefused(infoAt(tagOf(markerModule, siteChanges+1)))
}

// waitSameReply waits until a site's reply is that of the centre, or differs as intended.
func (c *comparison) waitSameReply(s *comparedSite, path string,
	ask func() (centre, site reply, intended bool)) (site reply) {
	c.T.Helper()
	var centre reply
	agrees := func() (intended bool) {
		centre, site, intended = ask()
		return intended || site.equals(centre)
	}

	if !poll.WaitUntil(time.Minute, agrees) {
		c.T.Fatalf("GET %s at %s = %d %.400q\nwant, as at the centre: %d %.400q",
			path, s.name, site.status, site.body, centre.status, centre.body)
	}
	return site
}

// compareFetches sends random requests of random readers, so each site stores other files.
func (c *comparison) compareFetches() {
	for _, s := range []*comparedSite{c.cache, c.full} {
		for _, path := range slices.Concat(c.files(), c.searches(), []string{"/" + vanityModule + "/@v/list"}) {
			if c.rand.IntN(3) > 0 {
				continue
			}

			token := oneOf(c.rand, c.readers[0], oneOf(c.rand, c.readers...))
			got := c.waitSameReply(s, path, func() (centre, site reply, _ bool) {
				return c.ask(c.centre, token, path), c.ask(s.Process, token, path), false
			})
			if got.status == http.StatusOK && slices.Contains(c.files(), path) {
				s.served[path] = true
			}
		}
	}
}

// compareStored compares the files that sites got under earlier rules. The sites must not ask the
// centre for them.
func (c *comparison) compareStored() {
	for _, s := range []*comparedSite{c.cache, c.full} {
		for _, path := range slices.Sorted(maps.Keys(s.served)) {
			c.waitSameReply(s, path, func() (centre, site reply, _ bool) {
				centre = c.ask(c.centre, c.readers[0], path)
				if strings.Contains(centre.body, "was removed") {
					delete(s.served, path) // it is erased, and missing after an undo
				}
				return centre, c.ask(s.Process, c.readers[0], "/cached-only"+path), false
			})
		}
	}
}

// compareBundle carries all versions and rules over the air gap, and compares all files.
func (c *comparison) compareBundle() {
	before := map[string]reply{} // the export itself fetches further files
	for _, path := range c.files() {
		before[path] = c.ask(c.centre, c.readers[0], "/cached-only"+path)
	}

	gap, name := airGap{c.Company}, fmt.Sprint("bundle", c.changes)
	gap.export(exitOK, name, "--all", "--with-private", "*", "--with-rules", "--platform", "none")
	c.importBundle(exitOK, gap.file(name), gap.keyFlag())

	for _, path := range c.files() {
		c.waitSameReply(c.inner, path, func() (centre, site reply, intended bool) {
			site = c.ask(c.inner.Process, "", path)
			centre = c.askStored(path, site)
			notExported := (before[path].status != http.StatusOK || centre.status != http.StatusOK) && site.status == http.StatusNotFound
			isInfo := strings.HasSuffix(path, ".info") // it is made from the go.mod, and holds stay outside
			isFetchedLater := isInfo && centre.status == http.StatusOK && site.status == http.StatusOK &&
				!strings.Contains(before[path].body, "Origin") && !strings.Contains(site.body, "Origin")
			return centre, site, notExported || isFetchedLater || centre.status == http.StatusNotFound ||
				isInfo && strings.Contains(centre.body, "rule: hold")
		})
	}

	list := c.ask(c.inner.Process, "", "/"+vanityModule+"/@v/list")
	if c.isUntagged() && list.status == http.StatusOK && strings.Contains(list.body, untagged.Version) {
		c.T.Errorf("the offline mirror lists %q, although the tag %s is deleted", list.body, untagged.Version)
	}
}

// compareCutOff compares restarted edges without a link with a centre without its sources.
func (c *comparison) compareCutOff() {
	token := c.readers[0]
	for _, path := range c.searches() {
		c.ask(c.centre, token, path)
	}

	var copied []string
	for _, path := range append(c.files(), c.searches()...) {
		derived := false
		got := c.waitSameReply(c.full, path, func() (centre, site reply, intended bool) {
			site = c.ask(c.full.Process, token, "/cached-only"+path)
			centre = c.askStored(path, site)
			derived = site.status == http.StatusNotFound && c.isInfoFromRefusedZip(path, centre)
			neitherServes := centre.status != http.StatusOK && site.status != http.StatusOK

			// Refused zips, which no edge copies, and their retractions can leave /cached-only an empty list.
			listsNothing := strings.HasSuffix(path, "/list") && centre == reply{status: http.StatusOK}
			return centre, site, derived || neitherServes || listsNothing || !c.isStored(path)
		})
		if got.status == http.StatusOK || derived {
			copied = append(copied, path)
		}
	}
	c.waitFindings()
	c.compareStored()

	c.cut()
	c.Upstream.Down(true)
	c.Vault.Down(true)
	c.MustStop(c.cache.Process)
	c.MustStop(c.full.Process)
	c.cache.Process, c.full.Process = c.startSite("cache", "--cache-size=1GB"), c.startSite("full", "--keep-all")

	for s, more := range map[*comparedSite][]string{c.cache: nil, c.full: copied} {
		for _, path := range slices.AppendSeq(more, maps.Keys(s.served)) {
			c.waitSameReply(s, path, func() (centre, site reply, _ bool) {
				return c.ask(c.centre, token, path), c.ask(s.Process, token, path), false
			})
		}
	}
}

// isInfoFromRefusedZip reports whether the centre has derived its reply from a zip that edges cannot
// copy. No site stores such an info, so an edge derives it only in an outage, from the go.mod.
func (c *comparison) isInfoFromRefusedZip(path string, centre reply) bool {
	version, isInfo := strings.CutSuffix(path, ".info")
	if !isInfo || centre.status != http.StatusOK || strings.Contains(centre.body, "Origin") {
		return false
	}
	return c.ask(c.centre, c.readers[0], "/cached-only"+version+".zip").status == http.StatusForbidden
}

// isStored reports whether the centre serves a stored file of the module of a request. Only then does
// an edge copy anything of it.
func (c *comparison) isStored(request string) bool {
	prefix, _, _ := strings.Cut(request, "@")
	return slices.ContainsFunc(c.files(), func(file string) bool {
		return strings.HasPrefix(file, prefix) &&
			c.ask(c.centre, c.readers[0], "/cached-only"+file).status == http.StatusOK
	})
}
