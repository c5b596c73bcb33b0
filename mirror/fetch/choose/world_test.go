package choose_test

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/modfacts"
	"modmirror/mirror/artifact/modquery"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/fetch/choose"
	"modmirror/mirror/fetch/traits"
)

const (
	path  = "example.com/m"
	alias = "example.com/moved"
)

// The words of offers.txt, whose head explains them.
var (
	moduleWords  = strings.Fields("git uploads offline follower down no-quorum own-sumdb cannot-sign package moved no-access")
	versionWords = strings.Fields("listed mod zip latest untagged unsigned new-repository denied removed alias-denied " +
		"old young age-fails fix waiting-fix licence-ok licence-bad licence-known-bad centre-retracts")
)

// world is one case of offers.txt. It answers each need from the words that describe it.
type world struct {
	module   []string
	versions []string            // sorted
	words    map[string][]string // by version
	retracts map[string]string   // by version
}

// read takes a line of offers.txt that describes the module or a version.
func (w *world) read(t *testing.T, fields []string) {
	name, words := fields[0], fields[1:]
	if i := slices.Index(words, "retracts"); i >= 0 {
		choose.Put(&w.retracts, name, "retract "+strings.Join(words[i+1:], " "))
		words = words[:i]
	}

	known := moduleWords
	if name == "module" {
		w.module = words
	} else {
		known, w.versions = versionWords, append(w.versions, name)
		choose.Put(&w.words, name, words)
	}
	for _, word := range words {
		if !slices.Contains(known, word) {
			t.Fatalf("%s has the unknown word %q", name, word)
		}
	}
}

func (w *world) is(word string) bool { return slices.Contains(w.module, word) }

func (w *world) has(version string, words ...string) bool {
	return slices.ContainsFunc(words, func(word string) bool { return slices.Contains(w.words[version], word) })
}

func (w *world) with(words ...string) []string {
	return slices.DeleteFunc(slices.Clone(w.versions), func(v string) bool { return !w.has(v, words...) })
}

func (w *world) source(t *testing.T) *traits.Traits {
	var entries []private.Entry
	if w.is("git") {
		entries = append(entries, private.Entry{Match: path, Served: true, Kind: private.FromGit})
	}
	if w.is("uploads") {
		entries = append(entries, private.Entry{Match: path, Served: true, Kind: private.FromUploads})
	}

	list, err := private.New(entries...)
	if err != nil {
		t.Fatal(err)
	}
	return traits.NewTable(traits.Config{
		Private: list, TakesUploads: list.IsFromUploads, IsOffline: w.is("offline"), IsFollower: w.is("follower"),
	}).Of(path)
}

// choose supplies needs until there is an offer. It returns those that cost a request or a wait, and the
// number of calls.
func (w *world) choose(t *testing.T, v choose.View) (offer choose.Offer, costs []string, calls int) {
	v.Path, v.Source, v.Candidates = path, w.source(t), w.with("zip")
	if !v.Client.CachedOnly && !w.is("offline") {
		v.Outage = &choose.Outage{InDoubt: w.is("down"), HasOwnSumDB: w.is("own-sumdb")}
		if w.is("no-quorum") {
			v.Outage.CommitErr = errors.New("no quorum")
		}
	}
	switch v.Want {
	case choose.List:
		v.List = w.list()
	case choose.Latest:
		v.Latest = w.latest()
	case choose.Page, choose.BestStored:
		v.Candidates = w.with("mod", "zip")
		v.List, v.Latest = &choose.Reply{Listed: w.with("listed"), IsAbsent: true}, &choose.Reply{IsAbsent: true}
		if len(w.with("listed", "latest")) > 0 {
			v.List.IsAbsent, v.Latest = false, w.latest()
		}
	}

	for calls = 1; calls < 1000; calls++ {
		offer, need := choose.Choose(v)
		if need.Kind == choose.Nothing {
			return offer, costs, calls
		}

		if cost := w.supply(t, &v, need); cost != "" {
			costs = append(costs, strings.Join(append([]string{cost}, need.Versions...), " "))
		}
	}
	t.Fatal("Choose has needs without end")
	return offer, costs, calls
}

func (w *world) list() *choose.Reply {
	list := new(choose.Reply)
	for _, v := range w.versions {
		switch {
		case w.has(v, "listed") && !w.is("offline"):
			list.Listed = append(list.Listed, v)
		case w.has(v, "zip") && !module.IsPseudoVersion(v):
			list.Unlisted = append(list.Unlisted, v)
		default:
			continue
		}
		list.Versions = append(list.Versions, v)
	}
	return list
}

func (w *world) latest() *choose.Reply {
	if named := w.with("latest"); len(named) > 0 {
		return &choose.Reply{Latest: named[0]}
	}
	return &choose.Reply{Latest: modquery.Newest(path, w.with("listed")).Version}
}

func (w *world) goMod(version string) modquery.GoMod {
	return modquery.ParseGoMod(path, []byte("module "+path+"\ngo 1.21\n"+w.retracts[version]+"\n"))
}

// supply adds a part to the view, and returns the name of its cost, if it has one.
func (w *world) supply(t *testing.T, v *choose.View, need choose.Need) (cost string) {
	switch need.Kind {
	case choose.NeedFacts:
		v.Facts = new(modfacts.Facts{}.After(modfacts.News{Untagged: w.with("untagged")}))
		if w.is("package") {
			*v.Facts = v.Facts.After(modfacts.News{Place: new(modfacts.Package)})
		}
	case choose.NeedSet:
		words := map[choose.Set][]string{
			choose.Published: {"mod", "zip"}, choose.WithGoMod: {"mod", "zip"},
			choose.Held: {"zip"}, choose.Servable: {"zip"}, choose.LastListed: {"listed"},
		}
		choose.Put(&v.Sets, need.Set, w.with(words[need.Set]...))
	case choose.NeedList:
		v.List = w.list()
	case choose.NeedCachedList:
		v.CachedList = w.list()
	case choose.NeedLatest:
		v.Latest = w.latest()
	case choose.NeedAccess:
		v.Access = new(choose.Access)
		if w.is("moved") {
			v.Access.Alias = alias
		}
		if w.is("no-access") {
			v.Access.Denial = errors.New("no permission")
		}
	case choose.NeedReadable:
		v.Readable = map[string]choose.Verdict{}
	case choose.NeedRules:
		hasLicences := len(w.with("licence-ok", "licence-bad", "licence-known-bad")) > 0
		v.SetRules(need.Alias, &choose.Rules{HasLicenceRule: hasLicences})
	case choose.NeedWait:
		v.Outage.HasWaited = true
		return "a wait"
	}

	for _, version := range need.Versions {
		cost = w.supplyVersion(t, v, need, version)
	}
	return cost
}

func (w *world) supplyVersion(t *testing.T, v *choose.View, need choose.Need, version string) (cost string) {
	rules, isStored := v.RulesOf(need.Alias), w.has(version, "mod", "zip")
	failsIf := func(word string) error {
		if w.is(word) {
			return errors.New(word)
		}
		return nil
	}

	switch need.Kind {
	case choose.NeedAccess:
	case choose.NeedStored:
		stored := choose.Stored{IsHeld: w.has(version, "zip")}
		if isStored {
			stored.GoMod = w.goMod(version)
		}
		choose.Put(&v.Stored, version, stored)
	case choose.NeedAlias:
		choose.Put(&v.Aliases, version, map[bool]string{true: alias}[w.has(version, "new-repository")])
	case choose.NeedReadable:
		if !w.has(version, "new-repository") {
			v.Readable[version] = w.verdict(rules, "", version, false)
		}
	case choose.NeedSigned:
		choose.Put(&v.Outage.Signed, version, isStored && !w.has(version, "unsigned"))

	case choose.NeedRulings:
		choose.Put(&rules.Rulings, version, choose.Ruling{
			IsDenied:            w.isDenied(need.Alias, version),
			MayHold:             w.has(version, "old", "young", "age-fails"),
			IsExemptFix:         w.has(version, "fix", "waiting-fix"),
			IsWaitingFix:        w.has(version, "waiting-fix") && rules.TriedFixes[version],
			IsRetractedAtCentre: w.has(version, "centre-retracts"),
			Licence: choose.LicenceState{
				IsUnread: w.has(version, "licence-ok", "licence-bad"), IsRefused: w.has(version, "licence-known-bad"),
			},
		})
	case choose.NeedChecks:
		choose.Put(&rules.Checks, version, w.verdict(rules, need.Alias, version, false))
	case choose.NeedInfoCheck:
		choose.Put(&rules.InfoChecks, version, w.verdict(rules, need.Alias, version, false))
	case choose.NeedZipCheck:
		choose.Put(&rules.ZipChecks, version, w.verdict(rules, need.Alias, version, false))

	case choose.NeedAges:
		choose.Put(&rules.TriedAges, version, true)
		delete(rules.Checks, version)
		return "ages"
	case choose.NeedLookup:
		choose.Put(&rules.TriedAges, version, true)
		choose.Put(&rules.Lookups, version, w.verdict(rules, need.Alias, version, true))
		delete(rules.InfoChecks, version)
		return "age"
	case choose.NeedFix, choose.NeedFixes:
		choose.Put(&rules.TriedFixes, version, true)
		rules.Rulings = nil
		return "requirements"
	case choose.NeedLicence:
		isBad := w.has(version, "licence-bad", "licence-known-bad")
		choose.Put(&rules.Licences, version, choose.Licence{IsRefused: isBad, IsAllowed: !isBad, IsFinal: true})
		if _, isLatest := rules.InfoChecks[version]; isLatest {
			delete(rules.Checks, version)
			delete(rules.InfoChecks, version)
		}
		return "zip"
	case choose.NeedGoMod:
		found := choose.GoMod{IsFinal: isStored || need.MayFetch}
		if !isStored && need.MayFetch {
			cost, found.Err = "go.mod", failsIf("down")
		}
		if found.IsFinal && found.Err == nil {
			found.GoMod = w.goMod(version)
		}
		choose.Put(&v.GoMods, version, found)
	case choose.NeedDownload:
		v.Outage.Download = &choose.Download{Err: failsIf("down")}
		return "test download"
	case choose.NeedSigning:
		choose.Put(&v.Outage.SignErrs, version, failsIf("cannot-sign"))
		return "test signing"

	default:
		t.Fatalf("unknown need %+v", need)
	}
	return cost
}

func (w *world) isDenied(alias, version string) bool {
	if alias != "" {
		return w.has(version, "alias-denied")
	}
	return w.has(version, "denied", "removed", "licence-known-bad")
}

// verdict returns the guard's verdict. It knows an age or a licence only once that was looked up.
func (w *world) verdict(rules *choose.Rules, alias, version string, looksUp bool) choose.Verdict {
	refusal := choose.Verdict{Err: errors.New(version + " is refused"), IsRefusal: true}
	unknown := choose.Verdict{Err: errors.New("unknown age"), LacksAge: true}

	switch {
	case w.has(version, "removed"):
		return choose.Verdict{Err: new(artifact.RemovedError), IsRefusal: true}
	case w.isDenied(alias, version) || rules != nil && rules.Licences[version].IsRefused:
		return refusal
	case !w.has(version, "old", "young", "age-fails") || w.has(version, "zip"):
		return choose.Verdict{}
	case w.has(version, "age-fails") && looksUp:
		return choose.Verdict{Err: errors.New("the checksum database is down")}
	case w.has(version, "age-fails") || !rules.TriedAges[version]:
		return unknown
	case w.has(version, "young"):
		return refusal
	}
	return choose.Verdict{}
}
