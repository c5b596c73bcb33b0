// Package licence finds the licence of a module version, for the policy and for the pages.
//
// It reads the licence files in the module's root directory (files.go), matches their texts with
// github.com/google/licensecheck (text.go), reads the statements around the texts (statement.go),
// and combines the results (choice.go). Without such a file, it reads the README (readme.go):
//
//	MIT
//	Apache-2.0 OR MIT
//	(GPL-2.0 OR MIT) AND BSD-3-Clause AND unknown
//
// The files have names such as LICENSE, COPYING and LICENSE-MIT. Unless one of them has the
// module's own licence, LICENSES/ is read too. PATENTS, NOTICE, LICENSE.docs, REUSE notes such as
// go.sum.license, lists of third-party licences, subdirectories and comments in the source are
// ignored.
//
// Several licences are joined with OR only if the main or only file begins by offering a choice, or
// the only files are LICENSE-APACHE and LICENSE-MIT. An SPDX-License-Identifier in a licence file
// counts if the module has the texts that it names, or the file links to them. Otherwise it adds
// [Unknown].
//
// Text beside a known licence adds [Unknown] if it may restrict that licence. For example, MIT
// followed by "not for commercial use" gives MIT AND unknown. Such text counts as a restriction if
// it has terms such as "commercial" or "may not", names a copyleft licence, or exceeds 150 words.
//
// Text that explains an SPDX expression may have 1,000 words, unless it has a word of condition such
// as "if", "must" or "fee". In a README, or beside an SPDX expression without a licence text, a word
// of condition always adds [Unknown].
//
// Promises:
//
//   - The result depends only on the names and contents of the files, and not on their order.
//   - A file that is not read completely adds [Unknown].
//   - Several licences all apply, unless the module offers a choice between them.
package licence

import (
	"slices"
	"strings"
)

// Detector is the version of this package's rules. Raise it with each change that can alter a
// result, so that mirrors read their zips again.
const Detector = 1

// Expression is a list of terms joined by AND. A term is an SPDX identifier, [Unknown], or a choice
// of identifiers joined by OR. The empty Expression means that the module has not been read.
type Expression string

const (
	// Unknown stands for a text that is no known licence, adds to one, or exceeds a limit.
	Unknown = "unknown"
	// None is the Expression of a module without a licence file.
	None = "none"
	// publicDomain stands for a dedication to the public domain, which the SPDX list lacks.
	publicDomain = "LicenseRef-Public-Domain"
)

// IsAllowed reports whether a module can be used under the licences for which allows is true.
func (e Expression) IsAllowed(allows func(id string) bool) bool {
	for term := range strings.SplitSeq(string(e), " AND ") {
		allowed := false
		for id := range strings.SplitSeq(strings.Trim(term, "()"), " OR ") {
			allowed = allowed || allows(id)
		}
		if !allowed {
			return false
		}
	}
	return true
}

// join returns the Expression for sorted identifiers, of which those in choice are alternatives.
func join(ids, choice []string) Expression {
	if len(ids) == 0 {
		return None
	}
	if len(choice) == len(ids) {
		return Expression(strings.Join(choice, " OR "))
	}

	if len(choice) > 1 {
		ids = slices.DeleteFunc(ids, func(id string) bool { return slices.Contains(choice, id) })
		ids = slices.Insert(ids, 0, "("+strings.Join(choice, " OR ")+")")
	}
	return Expression(strings.Join(ids, " AND "))
}
