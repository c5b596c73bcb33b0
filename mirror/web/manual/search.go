package manual

import (
	"slices"
	"strings"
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

	words []string // the words of the query
	score int
}

// search returns the best sections that contain all words of the query, and the total number of
// matches. Punctuation counts as part of a word, so flags and metrics can be found by their full
// names.
func search(in []*section, query string) (hits []hit, total int) {
	unquoted := strings.NewReplacer(`"`, " ", "`", " ").Replace(strings.ToValidUTF8(query, " "))
	words := strings.Fields(fold(unquoted))
	if len(words) == 0 {
		return nil, 0
	}
	phrase := strings.Join(words, " ")
	words = slices.Compact(slices.Sorted(slices.Values(words)))

	for _, s := range in {
		if countIn(s.folded, words) == len(words) {
			hits = append(hits, hit{section: s, words: words, score: s.score(words, phrase)})
		}
	}
	slices.SortStableFunc(hits, func(a, b hit) int { return b.score - a.score })

	best := hits[:min(len(hits), maxHits)]
	for i, h := range best {
		best[i].Excerpt = excerpt(h.bestPassage(words, phrase), words)
	}
	return best, len(hits)
}

// countIn returns how many of the words occur in text, which must be in lower case.
func countIn(text string, words []string) (n int) {
	for _, word := range words {
		if strings.Contains(text, word) {
			n++
		}
	}
	return n
}

// score rates a matching section. A match in the heading weighs most, followed by a table row whose
// first cell is the phrase (the whole query), a match in the page title, and the number of
// occurrences.
func (s *section) score(words []string, phrase string) int {
	const (
		headingWeight    = 20
		definitionWeight = 15
		titleWeight      = 6
		maxOccurrences   = 5
	)

	inHeading := countIn(fold(s.Heading), words)
	inTitle := countIn(fold(s.Page), words)
	score := (headingWeight*inHeading + titleWeight*inTitle) / len(words)
	score += min(strings.Count(s.folded, phrase), maxOccurrences)

	if defines(s.folded, phrase) {
		score += definitionWeight
	}
	return score
}

// defines reports whether text contains a table row whose first cell is "name" or "--name". The row
// must follow a newline. In the text of a section, table cells are separated by " · ".
func defines(text, name string) bool {
	return strings.Contains(text, "\n"+name+" ·") || strings.Contains(text, "\n--"+name+" ·")
}

// bestPassage picks the passage to show in the search results. It prefers a table row whose first
// cell is the phrase. Otherwise it returns the first passage with the most matching words.
func (s *section) bestPassage(words []string, phrase string) (best string) {
	bestCount := -1
	for _, passage := range s.passages {
		folded := fold(passage)
		if defines("\n"+folded, phrase) {
			return passage
		}
		if n := countIn(folded, words) + countIn(folded, []string{phrase}); n > bestCount {
			best, bestCount = passage, n
		}
	}
	return best
}

// firstMatch returns the byte range of the earliest occurrence of any of the words. If there is
// none, both results are len(text).
func firstMatch(text string, words []string) (start, end int) {
	folded := fold(text)
	start, end = len(text), len(text)
	for _, word := range words {
		if i := strings.Index(folded, word); i >= 0 && i <= start {
			start, end = i, i+len(word)
		}
	}
	return start, end
}

// excerpt shortens a passage to the part around its first match.
func excerpt(text string, words []string) string {
	start, end := firstMatch(text, words)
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
		start, end := firstMatch(text, h.words)
		all = append(all, piece{text[:start], text[start:end]})
		text = text[end:]
	}
	return all
}
