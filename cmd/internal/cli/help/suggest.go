package help

import (
	"cmp"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"modmirror/cmd/internal/config"
	"modmirror/mirror/base/suggest"
)

// guess pairs the words that users know from other tools with our names. The first name that
// exists where the word was typed is suggested.
type guess struct {
	words string // separated by spaces
	names []string
}

var commandGuesses = []guess{
	{"run start up daemon proxy", []string{"serve", "local"}},
	{"create new add issue generate", []string{"add", "request", "key", "apply", "init"}},
	{"delete del rm remove purge leave", []string{"revoke", "remove"}},
	{"validate lint verify test", []string{"check", "config check"}},
	{"ls list modules search nodes", []string{"list", "members", "show", "check"}},
	{"info health stats show get view print dump", []string{"status", "show", "list", "check"}},
	{"fetch download pull prefetch preload", []string{"warm"}},
	{"set update edit renew", []string{"apply", "rotate"}},
	{"setup configure", []string{"init"}},
	{"clean cleanup prune", []string{"gc"}},
	{"deny reject", []string{"decline", "policy"}},
	{"accept grant", []string{"approve"}},
	{"upload push", []string{"publish"}},
	{"signin auth", []string{"login"}},
	{"trace traces slow", []string{"requests"}},
	{"log logs", []string{"audit", "history"}},
}

// A name may have an example after a space.
var flagGuesses = []guess{
	{"port p", []string{"listen :PORT", "server URL"}},
	{"addr address bind host url", []string{"listen HOST:PORT", "server URL"}},
	{"dir data d storage cache-dir", []string{"data-dir"}},
	{"c f file conf config-file", []string{"config"}},
	{"proxy goproxy", []string{"upstream", "server URL"}},
	{"v verbose debug", []string{"verbose", "log-level debug"}},
	{"o output format", []string{"json"}},
	{"token", []string{"token-file", "cluster-token-file"}},
	{"cert", []string{"listen-cert"}},
	{"key", []string{"listen-key"}},
	{"ttl expiry", []string{"expires"}},
	{"y force", []string{"yes"}},
}

// suggestGuess returns " (did you mean NAME?)" if word is a known guess, and "" otherwise.
func suggestGuess(guesses []guess, word, prefix string, exists func(name string) bool) string {
	for _, g := range guesses {
		if !slices.Contains(strings.Fields(g.words), strings.ToLower(word)) {
			continue
		}
		if i := slices.IndexFunc(g.names, exists); i >= 0 {
			return didYouMean(prefix + g.names[i])
		}
	}
	return ""
}

func didYouMean(name string) string { return " (did you mean " + name + "?)" }

// suggestCommand returns a hint for a word that is no subcommand of parent, or "".
func suggestCommand(parent *cobra.Command, word string) string {
	if parent.Name() == "cluster" && (word == "join" || word == "add") {
		return " (a new node joins by itself: run modmirror install or modmirror serve --join on it)"
	}

	exists := func(path string) bool {
		c, rest, err := parent.Find(strings.Fields(path))
		return err == nil && len(rest) == 0 && c.IsAvailableCommand()
	}
	if hint := suggestGuess(commandGuesses, word, "", exists); hint != "" {
		return hint
	}

	var names, nested []string
	for _, sub := range parent.Commands() {
		if sub.IsAvailableCommand() {
			names = append(names, sub.Name())
		}
		if slices.ContainsFunc(sub.Commands(), func(c *cobra.Command) bool { return c.Name() == word }) && !sub.Hidden {
			nested = append(nested, sub.Name()+" "+word)
		}
	}
	if len(nested) > 0 {
		return didYouMean(strings.Join(nested, " or "))
	}
	return suggest.Similar(word, names)
}

// suggestFlag returns a hint for a name that is no flag of cmd, or "".
func suggestFlag(cmd *cobra.Command, name string) string {
	// Without a command, the user probably wants to run the mirror.
	meant, prefix := cmd, "--"
	if serve, _, _ := cmd.Find([]string{"serve"}); serve != cmd {
		meant, prefix = serve, "serve --"
	}
	exists := func(example string) bool {
		flag, _, _ := strings.Cut(example, " ")
		f := meant.Flags().Lookup(flag)
		return f != nil && !f.Hidden
	}

	if exists(name) {
		return didYouMean(prefix + name)
	}
	return cmp.Or(suggestGuess(flagGuesses, name, prefix, exists),
		suggest.Similar("--"+name, config.Names(cmd.Flags(), "--")))
}
