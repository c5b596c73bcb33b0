package markdown

import (
	"regexp"
	"strings"
	"sync"

	"github.com/yuin/goldmark-emoji/v2/definition"
)

// emojiRun matches adjacent codes, as in ":tada::tada:", together with any word or path that they
// are part of.
var emojiRun = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`([\w:/]??)((?::[\w+-]+:)+)(\w?)`)
})

// replaceEmoji replaces codes such as ":x:" with their emoji. A code inside a word stays, as in
// "10:100:2" or "std::x::y".
//
// It uses the table of goldmark's extension, but not its parser. That would skip HTML tables, and
// would take the codes out of the anchors of headings.
func replaceEmoji(text string) string {
	if strings.Count(text, ":") < 2 {
		return text
	}

	return emojiRun().ReplaceAllStringFunc(text, func(run string) string {
		m := emojiRun().FindStringSubmatch(run)
		if m[1] != "" || m[3] != "" {
			return run
		}

		var b strings.Builder
		for name := range strings.SplitSeq(strings.Trim(run, ":"), "::") {
			if e, ok := definition.Github().Get(name); ok && e.IsUnicode() {
				b.WriteString(string(e.Unicode))
			} else {
				b.WriteString(":" + name + ":")
			}
		}
		return b.String()
	})
}
