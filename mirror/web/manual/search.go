package manual

import (
	"cmp"
	"math"
	"slices"
	"strings"

	"modmirror/mirror/web/words"
)

// Search limits. There is no index, because the manual is small enough to scan for each query.
const (
	maxQuery    = 200 // maximum query length in bytes
	maxHits     = 30
	maxExcerpt  = 280 // maximum excerpt length in bytes
	excerptLead = 80  // bytes of context shown before the first match
)

// hit is a section that matches a query.
type hit struct {
	*section
	Excerpt string

	terms []string // the terms of the query that the section has
	score float64
}

// fillers are the words of a question that say nothing about its subject.
var fillers = strings.Fields(`a an and are at be can could do does for from happens how i if in is it me my of on or
	our should that the there this to we what when where which why will with would you`)

// synonyms maps the stem of a word that users search for to the word that the manual prefers.
// The search looks for both.
var synonyms = map[string]string{
	"blacklist":    "denylist",
	"blocklist":    "denylist",
	"delet":        "remov",
	"diff":         "compar",
	"downgrad":     "rollback",
	"pre-populate": "warm",
	"prepopulat":   "warm",
	"prewarm":      "warm",
	"whitelist":    "allowlist",
}

// idioms replaces the phrases whose words mean something else on their own.
var idioms = strings.NewReplacer("what's new", "changelog", "what’s new", "changelog", "whats new", "changelog",
	"what is new", "changelog", "release notes", "changelog")

// parseQuery returns the stems of the query's words, and the whole query as a phrase. Punctuation
// inside a word stays, so flags and metrics can be found by their full names.
func parseQuery(query string) (terms []string, phrase string) {
	unquoted := strings.NewReplacer(`"`, " ", "`", " ").Replace(strings.ToValidUTF8(query, " "))
	fields := strings.Fields(idioms.Replace(fold(unquoted)))
	phrase = strings.Join(fields, " ")

	for _, word := range fields {
		word = strings.TrimRight(strings.TrimLeft(word, "('"), ")'?!.,:;")
		if word != "" && !slices.Contains(fillers, word) {
			stem := words.Stem(word)
			terms = append(terms, stem, cmp.Or(synonyms[stem], stem))
		}
	}
	if len(terms) == 0 {
		terms = fields
	}
	return slices.Compact(slices.Sorted(slices.Values(terms))), phrase
}

// countMeanings returns the number of terms. A word and its synonym count as one.
func countMeanings(terms []string) int {
	meanings := map[string]bool{}
	for _, term := range terms {
		meanings[cmp.Or(synonyms[term], term)] = true
	}
	return len(meanings)
}

// search returns the best sections that contain at least half of the query's terms, and the total
// number of such sections. A question seldom has only the manual's words.
func search(in []*section, query string) (hits []hit, total int) {
	terms, phrase := parseQuery(query)

	sectionsWith := map[string]int{}
	for _, s := range in {
		if len(s.passages) == 0 {
			continue // a heading that only groups other sections answers nothing
		}

		h := hit{section: s}
		for _, term := range terms {
			if strength(s.folded, term) > 0 {
				h.terms = append(h.terms, term)
				sectionsWith[term]++
			}
		}
		if len(h.terms) > 0 && 2*countMeanings(h.terms) >= countMeanings(terms) {
			hits = append(hits, h)
		}
	}

	for i, h := range hits {
		for _, term := range h.terms {
			rarity := math.Log1p(float64(len(in)) / float64(sectionsWith[term]))
			hits[i].score += rarity * h.termScore(term)
		}
		hits[i].score *= float64(len(h.terms)) * h.phraseFactor(phrase) * h.passageFactor(terms, phrase) * h.linkFactor()
	}
	slices.SortStableFunc(hits, func(a, b hit) int { return cmp.Compare(b.score, a.score) })

	best := hits[:min(len(hits), maxHits)]
	for i, h := range best {
		best[i].Excerpt = excerpt(h.bestPassage(h.terms, phrase), h.terms)
	}
	return best, len(hits)
}

// weight rates an occurrence of a term, from 0 to 1. A short term inside another word is an accident,
// as "sso" in "processor". A long one seldom is, as "sumdb" in "GONOSUMDB".
func weight(term string, fit words.Fit) float64 {
	const minFragment = 5
	if fit == words.Fragment && len(term) < minFragment {
		return 0
	}
	return [...]float64{words.Fragment: 0.04, words.Start: 0.2, words.Whole: 1}[fit]
}

// strength returns the weight of the best occurrence of term in text, which must be in lower case.
func strength(text, term string) float64 { return weight(term, words.Best(text, term)) }

// termScore rates how much the section is about a term. The heading weighs most, then the term's
// density in the text, then the page's title.
func (s *section) termScore(term string) float64 {
	const bytesPerMention = 500 // a longer section needs more mentions for the same score

	mentions := 0.0
	for _, fit := range words.Find(s.folded, term) {
		mentions += weight(term, fit)
	}
	density := mentions / (mentions + 1 + float64(len(s.folded))/bytesPerMention)

	return strength(s.folded, term)*(1+1.5*density) + 2*strength(fold(s.Heading), term) + 0.5*strength(fold(s.Page), term)
}

// phraseFactor favours a section that defines the whole query in a table, or that quotes it.
func (s *section) phraseFactor(phrase string) float64 {
	switch {
	case defines(s.folded, phrase):
		return 3.5
	case words.Best(s.folded, phrase) == words.Whole:
		return 1.5
	}
	return 1
}

// passageFactor favours a section that has the terms in one passage. Terms that are scattered over a
// long section belong to different statements.
func (s *section) passageFactor(terms []string, phrase string) float64 {
	passage, together := fold(s.bestPassage(terms, phrase)), 0.0
	for _, term := range terms {
		together += strength(passage, term)
	}
	return 1 + together/float64(len(terms))
}

// linkFactor favours the main section on a subject, which the others link to.
func (s *section) linkFactor() float64 { return 1 + math.Log1p(float64(s.links))/3 }

// defines reports whether text contains a table row whose first cell is "name" or "--name". The row
// must follow a newline. In the text of a section, table cells are separated by " · ".
func defines(text, name string) bool {
	return strings.Contains(text, "\n"+name+" ·") || strings.Contains(text, "\n--"+name+" ·")
}

// bestPassage picks the passage to show in the search results. It prefers a table row whose first
// cell is the phrase. Otherwise it returns the first passage with the most matching words.
func (s *section) bestPassage(terms []string, phrase string) (best string) {
	bestScore := -1.0
	for _, passage := range s.passages {
		folded := fold(passage)
		if defines("\n"+folded, phrase) {
			return passage
		}

		score := strength(folded, phrase)
		for _, term := range terms {
			score += strength(folded, term)
		}
		if score > bestScore {
			best, bestScore = passage, score
		}
	}
	return best
}

// firstMatch returns the byte range from the earliest occurrence of any of the terms to the end of
// its word. If there is none, both results are len(text).
func firstMatch(text string, terms []string) (start, end int) {
	folded := fold(text)
	start, end = len(text), len(text)
	for _, term := range terms {
		for at, fit := range words.Find(folded, term) {
			if at <= start && weight(term, fit) > 0 {
				start, end = at, words.End(folded, at+len(term))
			}
		}
	}
	return start, end
}

// excerpt shortens a passage to the part around its first match.
func excerpt(text string, terms []string) string {
	start, end := firstMatch(text, terms)
	if len(text) > maxExcerpt && excerptLead < start && start < end {
		_, lead, _ := strings.Cut(text[start-excerptLead:start], " ")
		text = "… " + lead + text[start:]
	}
	if len(text) <= maxExcerpt {
		return text
	}

	text = strings.ToValidUTF8(text[:maxExcerpt], "")
	if i := strings.LastIndexByte(text, ' '); i > maxExcerpt/2 {
		text = text[:i]
	}
	return text + " …"
}

// piece is a part of an excerpt: some text, and the match that follows it.
type piece struct{ Text, Match string }

// Pieces splits the excerpt, so that the template can mark the matches and still escape all text.
func (h hit) Pieces() (all []piece) {
	for text := h.Excerpt; text != ""; {
		start, end := firstMatch(text, h.terms)
		all = append(all, piece{text[:start], text[start:end]})
		text = text[end:]
	}
	return all
}
