package private

import (
	"context"
	"fmt"
	"log/slog"
	"regexp"
	"strings"
)

// Handler wraps h so that the names of private modules are redacted; see [List.Hide]. Nothing is
// redacted while debug logging is enabled, because the operator has then asked for the details.
func (l *List) Handler(h slog.Handler) slog.Handler { return &handler{h, l} }

type handler struct {
	slog.Handler
	list *List
}

// hides reports whether names of private modules must currently be redacted. The result is not
// cached, because the list and the log level can change.
func (h *handler) hides() bool {
	return !h.list.IsEmpty() && !h.Enabled(context.Background(), slog.LevelDebug)
}

func (h *handler) Handle(ctx context.Context, r slog.Record) error {
	if !h.hides() {
		return h.Handler.Handle(ctx, r)
	}

	out := slog.NewRecord(r.Time, r.Level, h.list.Hide(r.Message), r.PC)
	r.Attrs(func(a slog.Attr) bool {
		out.AddAttrs(h.hide(a))
		return true
	})
	return h.Handler.Handle(ctx, out)
}

func (h *handler) WithAttrs(attrs []slog.Attr) slog.Handler {
	if !h.hides() {
		return &handler{h.Handler.WithAttrs(attrs), h.list}
	}

	hidden := make([]slog.Attr, len(attrs))
	for i, a := range attrs {
		hidden[i] = h.hide(a)
	}
	return &handler{h.Handler.WithAttrs(hidden), h.list}
}

func (h *handler) WithGroup(name string) slog.Handler {
	return &handler{h.Handler.WithGroup(name), h.list}
}

func (h *handler) hide(a slog.Attr) slog.Attr {
	a.Value = a.Value.Resolve()

	switch a.Value.Kind() {
	case slog.KindString:
		a.Value = slog.StringValue(h.list.Hide(a.Value.String()))
	case slog.KindGroup:
		var group []slog.Attr
		for _, in := range a.Value.Group() {
			group = append(group, h.hide(in))
		}
		a.Value = slog.GroupValue(group...)
	case slog.KindAny:
		if s := fmt.Sprint(a.Value.Any()); h.list.Hide(s) != s {
			a.Value = slog.StringValue(h.list.Hide(s))
		}
	}

	return a
}

// pathLike matches any word that may contain a module path, such as a URL or an escaped
// path@version.
var pathLike = regexp.MustCompile(`[\w!%.~+/@-]*\.[\w!%.~+/@-]*`)

// Hide redacts text by replacing the path and version of each private module with the pattern in l
// that matches the module. A bare pattern is secret too, so its modules become "(private)".
func (l *List) Hide(text string) string {
	if l.IsEmpty() {
		return text
	}

	return pathLike.ReplaceAllStringFunc(text, l.hideInWord)
}

// hideInWord looks for a private module path at the beginning of word and after each slash. It
// replaces the first such path, and the rest of the word.
func (l *List) hideInWord(word string) string {
	start := 0
	for {
		path, _, _ := strings.Cut(word[start:], "@")
		path = strings.TrimRight(path, "/")
		// Remove the "!" that escapes capital letters in module paths. Matching ignores case.
		path = strings.ReplaceAll(strings.ReplaceAll(path, "%21", ""), "!", "")
		if host, _, _ := strings.Cut(path, "/"); strings.Contains(host, ".") {
			if l.Classify(path, nil) == Withheld || l.matchesFingerprint(path) {
				return word[:start] + "(private)"
			}
			if e := l.Of(path); e != nil && !e.Public {
				return word[:start] + e.Match
			}
		}

		slash := strings.IndexByte(word[start:], '/')
		if slash < 0 {
			return word
		}
		start += slash + 1
	}
}
