package licence

import (
	"crypto/sha256"
	"embed"
	"regexp"
	"slices"
	"strings"
	"sync"
	"unicode"

	"github.com/google/licensecheck"

	"modmirror/mirror/base/lru"
	"modmirror/mirror/base/textfile"
)

// titledLicences are missing from licensecheck. Licensors fill in parts of their texts, so they are
// recognized by their titles, in the form that wordsOf returns.
var titledLicences = []struct{ id, title string }{
	{"BUSL-1.1", " business source license 1 1 "},
	{"BUSL-1.1", " business source license is a trademark "},
	{"Elastic-2.0", " elastic license 2 0 "},
	{"FSL-1.1-ALv2", " functional source license version 1 1 alv2 "},
	{"FSL-1.1-ALv2", " functional source license version 1 1 apache "},
	{"FSL-1.1-MIT", " functional source license version 1 1 mit "},
}

// Licence files have remarks around the licences, such as lists of authors or files. A remark counts
// as other terms if it is long, restricts the use, or names a licence whose text is missing.
const (
	maxRemarkWords = 150
	// maxExplanationWords replaces that limit for remarks that explain an SPDX expression.
	maxExplanationWords = 1000
)

// otherTerms matches words that point to terms beside an open-source licence.
const otherTerms = `(non)?commercial(ly)?|proprietary|enterprise (edition|licen[cs]e)|eula|commons clause|` +
	`additional (conditions?|terms|restrictions?)|(business|functional) source|elastic license`

var (
	copyrightLine = pattern(`(?m)^\W*(portions )?copyright\b.{0,100}$`)
	linkItem      = pattern(`(?m)^[*-] \[\S+\]\(http\S+\)( \S+){0,4} *\r?$`) // in a list of dependencies
	restriction   = pattern(` (` + otherTerms + `|prohibited|forbidden|(may|must|shall|can) ?not|may only|` +
		`(use|purposes?) only|only (for|be)|not (permitted|allowed|granted|for|be used)|you (must|shall|agree)|` +
		`paid|purchas\w+|subscriptions?|revenue|employees|competing|competitors?|resale|resell|military) `)
	// harmless matches phrases that only look like conditions. Most are borrowed from the Apache notice.
	harmless = pattern(` (you may not use (this file|the contents of this repository) except in compliance with|` +
		`unless required by applicable law or agreed to|without warranties or conditions|except as otherwise noted|` +
		`may (choo?se|select|obtain a copy)|not contributed)\b`)
	copyleftName = pattern(`\b([al]?gpl|sspl|mpl|epl|eupl)\b`)
)

// content describes one licence file.
type content struct {
	ids      []string   // may include Unknown
	offer    string     // see offerIn
	declared [][]string // see declaredIn
	choice   []string   // the alternatives that the file declares before its first licence
	// isConditional is true if a remark has a word that could begin a condition.
	isConditional bool
}

// contents is keyed by the hash of the file, which most versions of a module share.
var contents = sync.OnceValue(func() lru.Cache[[sha256.Size]byte, content] {
	return lru.New[[sha256.Size]byte, content](1 << 20)
})

func contentOf(data []byte) content {
	digest := sha256.Sum256(data)
	if c, ok := contents().Get(digest); ok {
		return c
	}

	text := strings.ToValidUTF8(textfile.ToUTF8(data), " ")

	c, longestRemark := scan(usualScanner(), text)
	const shortestLicence = 40 // words
	if longestRemark >= shortestLicence || len(c.ids) == 0 || slices.Contains(c.ids, Unknown) {
		c, _ = scan(fullScanner(), text)
	}

	const noExpiry = 0
	contents().Put(digest, c, int64(128+16*len(c.ids)+len(c.offer)+64*len(slices.Concat(c.declared...))), noExpiry)
	return c
}

// scan returns the content of a text, and the number of words in its longest remark.
func scan(s *licensecheck.Scanner, text string) (c content, longestRemark int) {
	const longestNotice = 200 // bytes, as in "Licensed under the Apache License, Version 2.0"

	var remarks []string
	end, preamble := 0, len(text)
	for _, m := range s.Scan([]byte(text)).Match {
		c.ids = append(c.ids, baseID(m.ID))
		start := max(end, bodyStart(text, m))
		remarks = append(remarks, text[end:start])
		end = m.End

		if m.End-m.Start > longestNotice {
			preamble = min(preamble, start)
		}
	}
	remarks = append(remarks, text[end:])
	c.offer = offerIn(text[:preamble])

	for _, remark := range remarks {
		words := strings.Fields(linkItem().ReplaceAllString(copyrightLine().ReplaceAllString(remark, ""), ""))
		longestRemark = max(longestRemark, len(words))
	}

	c.addRemarks(strings.Join(remarks, "\n"), text[:preamble], longestRemark)
	return c, longestRemark
}

// addRemarks adds what the remarks around the licences say. preamble is the text before the first
// full licence.
func (c *content) addRemarks(remarks, preamble string, longestRemark int) {
	words := harmless().ReplaceAllString(wordsOf(remarks), "")
	hasParts := partWords().MatchString(words)
	c.isConditional = condition().MatchString(words)
	c.declared = declaredIn(remarks, hasParts)
	c.choice = choiceIn(declaredIn(preamble, hasParts), c.declared)

	isOnlyDeclared := len(c.ids) == 0 && len(c.declared) > 0
	if isOnlyDeclared {
		c.ids = linkedLicences(remarks, slices.Concat(c.declared...))
	}
	if titled := titlesIn(words); len(titled) > 0 {
		c.ids = append(c.ids, titled...)
		return
	}

	isExplanation := len(c.declared) > 0 && longestRemark <= maxExplanationWords && !c.isConditional
	needsExplanation := longestRemark > maxRemarkWords || isOnlyDeclared
	switch {
	case needsExplanation && !isExplanation || restriction().MatchString(words) || c.lacksNamedLicence(words):
		c.ids = append(c.ids, Unknown)
	case len(c.ids) > 0 || c.isConditional:
	case isDedication(words):
		c.ids = []string{publicDomain}
	default:
		c.ids = linkedPair(remarks, words)
	}
}

// firstWords matches the beginnings of licences. The second pattern is a fallback, because a remark
// can have its words too.
var firstWords = []func() *regexp.Regexp{
	pattern(`permission\s+(is\s+hereby\s+granted|to\s+use,\s+copy)|redistribution\s+and\s+use\s+in\s|` +
		`(licensed\s+under\s+the\s+)?apache\s+license,?\s+version\s+2|this\s+is\s+free\s+and\s+unencumbered|` +
		`notice\s+to\s+user|unicode\s+data\s+files|by\s+obtaining,\s+using|all\s+of\s+the\s+code\s+and\s`),
	pattern(`permission\s+(is|to)\s|redistribution\s+and\s|licensed\s+under\s|(apache|public)\s+license|` +
		`creative\s+commons|preamble|copying\s+and\s+distribution|the\s+author\s+disclaims|beer-?ware|` +
		`is\s+free\s+software`),
}

// bodyStart returns where the terms of a matched licence begin. licensecheck extends a match back to
// a copyright line, over up to 50 words that can say anything.
func bodyStart(text string, m licensecheck.Match) int {
	const maxSkipped = 600 // bytes
	head := text[m.Start:min(m.End, m.Start+maxSkipped)]
	for _, words := range firstWords {
		if at := words().FindStringIndex(head); at != nil {
			return m.Start + at[0]
		}
	}
	return m.Start
}

func titlesIn(words string) (ids []string) {
	for _, l := range titledLicences {
		if strings.Contains(words, l.title) {
			ids = append(ids, l.id)
		}
	}
	return ids
}

// lacksNamedLicence reports whether the remarks name a copyleft licence that is neither in the file
// nor part of a choice or an SPDX expression.
func (c content) lacksNamedLicence(remarks string) bool {
	ids := slices.Concat(c.ids, slices.Concat(c.declared...))
	for _, name := range copyleftName().FindAllString(fullNames.Replace(remarks), -1) {
		isCovered := slices.ContainsFunc(ids, func(id string) bool { return strings.HasSuffix(family(id), name) })
		if !isCovered && !strings.Contains(c.offer, " "+name+" ") {
			return true
		}
	}
	return false
}

// wordsOf returns the words of a text in lower case, each between single spaces.
func wordsOf(text string) string {
	isSeparator := func(r rune) bool { return !unicode.IsLetter(r) && !unicode.IsDigit(r) }
	return " " + strings.Join(strings.FieldsFunc(strings.ToLower(text), isSeparator), " ") + " "
}

// Building the full scanner takes most of a second, and few texts need it.
var (
	usualScanner = sync.OnceValue(func() *licensecheck.Scanner { return newScanner(usualLicences) })
	fullScanner  = sync.OnceValue(func() *licensecheck.Scanner { return newScanner(usualLicences + " " + rarerLicences) })
)

// patterns has texts that licensecheck lacks, in its syntax. Each file is named after its licence.
//
//go:embed patterns
var patterns embed.FS

// variants widens the patterns of Apache-2.0 and MIT where many copies have another word or a typo.
var variants = strings.NewReplacer(
	"submitted to Licensor", "submitted to\n((the))??\nLicensor",
	"(( and this permission notice\n", "(( and __2__ notice\n",
)

func newScanner(list string) *licensecheck.Scanner {
	ids := strings.Fields(list)
	isLeftOut := func(l licensecheck.License) bool { return l.LRE == "" || !slices.Contains(ids, baseID(l.ID)) }

	licences := slices.DeleteFunc(licensecheck.BuiltinLicenses(), isLeftOut)
	for i, l := range licences {
		licences[i].LRE = variants.Replace(l.LRE)
	}
	for _, id := range ids {
		if text, err := patterns.ReadFile("patterns/" + id + ".lre"); err == nil {
			licences = append(licences, licensecheck.License{ID: id, LRE: string(text)})
		}
	}

	s, err := licensecheck.NewScanner(licences)
	if err != nil {
		panic(err) // the patterns are built in, so this is a bug
	}
	return s
}
