package browse

import (
	"crypto/sha256"
	"slices"
	"strings"
	"sync"

	"github.com/google/licensecheck"

	"modmirror/mirror/base/lru"
)

// Building a scanner for every licence that licensecheck supports takes seconds and 100 MB.
// Instead, we keep a small scanner for the usual licences. If it does not recognize a text, we
// build a temporary one that includes the rarer licences.
const (
	usualLicences = "Apache-2.0 BSD-2-Clause BSD-3-Clause ISC MIT"
	rarerLicences = `0BSD AGPL-3.0 AGPL-3.0-only AGPL-3.0-or-later Anti996 Artistic-2.0 BlueOak-1.0.0 BSD-1-Clause
		BSD-2-Clause-Patent BSD-2-Clause-Views BSD-3-Clause-Clear BSD-4-Clause BSL-1.0 CC-BY-3.0 CC-BY-4.0 CC-BY-NC-4.0
		CC-BY-NC-SA-4.0 CC-BY-SA-4.0 CC0-1.0 CDDL-1.0 CommonsClause EPL-1.0 EPL-2.0 EUPL-1.2 GPL-2.0 GPL-2.0-only
		GPL-2.0-or-later GPL-3.0 GPL-3.0-only GPL-3.0-or-later JSON LGPL-2.1 LGPL-2.1-or-later LGPL-3.0
		LGPL-3.0-or-later MIT-0 MPL-1.1 MPL-2.0 NCSA OpenSSL OSL-3.0 PostgreSQL SSPL-1.0 Unlicense UPL-1.0 WTFPL Zlib`
)

// Thresholds for the percentage of a text that matches known licences.
const (
	rescanBelowPercent     = 95 // scan again, including the rarer licences
	otherTermsBelowPercent = 75 // report OtherTerms
)

// OtherTerms is reported for a text that is not a known licence, or has substantial additions.
const OtherTerms = "other terms"

var usualScanner = sync.OnceValue(func() *licensecheck.Scanner { return newScanner(usualLicences) })

// scanCache caches scan results by the hash of the text, which most versions of a module share.
var scanCache = sync.OnceValue(func() *lru.Cache[[32]byte, licensecheck.Coverage] {
	return lru.New[[32]byte, licensecheck.Coverage](256 << 10)
})

func newScanner(list string) *licensecheck.Scanner {
	ids := strings.Fields(list)
	isLeftOut := func(l licensecheck.License) bool { return l.LRE == "" || !slices.Contains(ids, l.ID) }

	s, err := licensecheck.NewScanner(slices.DeleteFunc(licensecheck.BuiltinLicenses(), isLeftOut))
	if err != nil {
		panic(err) // the patterns are built in, so this is a bug
	}
	return s
}

// LicenceNames returns the SPDX identifiers of the licences in texts. It may include [OtherTerms].
func LicenceNames(texts []string) (names []string) {
	fullScanner := sync.OnceValue(func() *licensecheck.Scanner {
		return newScanner(usualLicences + " " + rarerLicences)
	})
	for _, text := range texts {
		digest := sha256.Sum256([]byte(text))
		coverage, known := scanCache().Get(digest)
		if !known {
			coverage = usualScanner().Scan([]byte(text))
			if coverage.Percent < rescanBelowPercent {
				coverage = fullScanner().Scan([]byte(text))
			}
			scanCache().Put(digest, coverage, int64(128+64*len(coverage.Match)), 0)
		}

		for _, m := range coverage.Match {
			names = append(names, m.ID)
		}
		if coverage.Percent < otherTermsBelowPercent {
			names = append(names, OtherTerms)
		}
	}

	slices.Sort(names)
	return slices.Compact(names)
}
