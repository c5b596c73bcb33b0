package markdown

import (
	"regexp"
	"strings"
	"sync"
)

// alertStart matches the HTML of a block quote that begins with "[!NOTE]", or with the older form,
// "**Note**" on a line of its own. Code cannot match, because its "<" is escaped.
var alertStart = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`<blockquote>\s*<p>(?:` +
		`\[!((?i)note|tip|important|warning|caution)\](?:</p>|<br>)?|` +
		`<strong>(Note|Warning)</strong>(?:</p>|<br>|\n))`)
})

// markAlerts gives each alert in unsanitized HTML the class of its kind, and a title.
func markAlerts(raw string) string {
	return alertStart().ReplaceAllStringFunc(raw, func(start string) string {
		m := alertStart().FindStringSubmatch(start)
		kind := strings.ToLower(m[1] + m[2])
		title := strings.ToUpper(kind[:1]) + kind[1:]

		marked := `<blockquote class="alert-` + kind + `"><p class="alert-title">` + title + "</p>"
		if strings.HasSuffix(start, "</p>") {
			return marked
		}
		return marked + "<p>" // for the rest of the marker's paragraph
	})
}
