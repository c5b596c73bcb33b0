package choose

import (
	"modmirror/mirror/artifact/modfacts"
	"modmirror/mirror/artifact/modquery"
)

// Need names a part that a [View] lacks. Its Kind is Nothing if the offer is complete.
type Need struct {
	Kind     Kind
	Versions []string // the versions that it is about
	Set      Set      // for NeedSet
	Alias    string   // selects the rules; see [View.RulesOf]

	MayFetch bool // for NeedGoMod and NeedLicence: whether the source may be asked
	// HasFallback is true if the rules allow a stored version. A lookup then gets less time.
	HasFallback bool
	IsReplaced  bool  // for NeedAccess and NeedInfoCheck; see [Offer.IsReplaced]
	Obstacle    error // for NeedWait
}

// Kind is the kind of a [Need]. Its comment names the part of the view to add.
type Kind uint8

// The kinds of needs.
const (
	Nothing Kind = iota

	// These need only local data.
	NeedFacts      // View.Facts
	NeedSet        // View.Sets
	NeedStored     // View.Stored
	NeedCachedList // View.CachedList
	NeedLatest     // View.Latest, as it is cached
	NeedAlias      // View.Aliases
	NeedReadable   // View.Readable
	NeedRules      // View.Rules, or View.AliasRules
	NeedRulings    // Rules.Rulings
	NeedChecks     // Rules.Checks
	NeedInfoCheck  // Rules.InfoChecks
	NeedZipCheck   // Rules.ZipChecks
	NeedSigned     // Outage.Signed

	// These may cost requests to other hosts.
	NeedList     // View.List
	NeedAccess   // View.Access; for @latest, Versions has the offered version
	NeedGoMod    // View.GoMods
	NeedAges     // Rules.TriedAges; look them up together, and drop all checks
	NeedLookup   // Rules.Lookups; drop the checks that have allowed a version
	NeedFixes    // Rules.TriedFixes; learn whether they are ready, and drop all rulings and checks
	NeedFix      // the same for @latest itself, before any other lookup
	NeedLicence  // Rules.Licences; if that version is @latest, drop its checks
	NeedDownload // Outage.Download
	NeedSigning  // Outage.SignErrs
	NeedWait     // Outage.HasWaited, or a new view once the obstacle has ended
)

// Put adds a part to one of the maps of a view, which may still be nil.
func Put[K comparable, V any](m *map[K]V, key K, value V) {
	if *m == nil {
		*m = map[K]V{}
	}
	(*m)[key] = value
}

// The methods below read a part of the view. If it is unknown, they record the need and return the zero
// value, so that a rule reads like straight code. Only the first need counts, and [Choose] discards
// the step's result.

func (c *chooser) isBlocked() bool { return c.need.Kind != Nothing }

func (c *chooser) require(n Need) {
	if !c.isBlocked() {
		c.need = n
	}
}

// part returns *p, and requires n if p is nil.
func part[T any](c *chooser, p *T, n Need) (value T) {
	if p == nil {
		c.require(n)
		return value
	}
	return *p
}

// partOf returns the value for a version, and requires n for that version if there is none.
func partOf[T any](c *chooser, known map[string]T, version string, n Need) T {
	value, ok := known[version]
	if !ok && !c.isBlocked() {
		n.Versions = []string{version}
		c.require(n)
	}
	return value
}

// requireAll requires n for the versions that known lacks. One need for many versions saves a call of
// [Choose] for each.
func requireAll[T any](c *chooser, known map[string]T, versions []string, n Need) {
	if c.isBlocked() {
		return
	}

	for _, v := range versions {
		if _, ok := known[v]; !ok {
			n.Versions = append(n.Versions, v)
		}
	}
	if len(n.Versions) > 0 {
		c.require(n)
	}
}

func (c *chooser) facts() modfacts.Facts {
	if !c.Source.HasFacts {
		return modfacts.Facts{}
	}
	return part(c, c.Facts, Need{Kind: NeedFacts})
}

func (c *chooser) set(s Set) []string {
	versions, ok := c.Sets[s]
	if !ok {
		c.require(Need{Kind: NeedSet, Set: s})
	}
	return versions
}

func (c *chooser) stored(version string) Stored {
	return partOf(c, c.Stored, version, Need{Kind: NeedStored})
}

// newest returns the version that @latest prefers, or "" if there is none.
func (c *chooser) newest(versions []string) string {
	if len(versions) == 0 {
		return ""
	}
	return modquery.Newest(c.Path, versions).Version
}
