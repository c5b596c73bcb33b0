//go:build long

package repotest

import (
	"cmp"
	"fmt"
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v3"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/cli/help"
	"modmirror/cmd/internal/config"
	"modmirror/cmd/internal/server"
	"modmirror/mirror/base/report/problem"
)

// commandTables returns a table for each group of commands.
func commandTables(root *cobra.Command) (tables string) {
	root.InitDefaultCompletionCmd()
	for _, group := range help.Groups(root) {
		tables += "\n### " + group.Title + "\n\n" + tableHead("Command", "Purpose")
		for _, cmd := range group.Commands {
			tables += commandRows(cmd)
		}
	}
	return tables
}

// commandRows returns the rows of cmd and of the commands below it.
func commandRows(cmd *cobra.Command) (rows string) {
	if cmd.Name() == "completion" { // its commands differ only in the shell
		var shells []string
		for _, sub := range cmd.Commands() {
			shells = append(shells, sub.Name())
		}
		return tableRow("`"+cmd.CommandPath()+"`", "Generate the autocompletion script for a shell: "+codeList(shells)+".")
	}

	if !cmd.HasSubCommands() || cmd.Runnable() && cmd.HasAvailableFlags() {
		usage := cmd.Parent().CommandPath() + " " + strings.Replace(cmd.Use, " [flags]", "", 1)
		rows = tableRow("`"+usage+"`", sentence(cmd.Short))
	}

	for _, sub := range cmd.Commands() {
		if sub.IsAvailableCommand() {
			rows += commandRows(sub)
		}
	}
	return rows
}

// nodeFlags returns the settings of a node. They have no default upstream: the linker sets that.
func nodeFlags() *pflag.FlagSet {
	fs := pflag.NewFlagSet("serve", pflag.ContinueOnError)
	new(config.Node).Flags(fs)
	return fs
}

// defaultInWords matches the end of a help text that describes the default.
var defaultInWords = regexp.MustCompile(` \(default:? (.*)\)$`)

// settingTables returns a table for each group of settings.
func settingTables(t *testing.T, notes referenceNotes) (tables string) {
	fs := nodeFlags()
	for _, byName := range []map[string]string{notes.Defaults, notes.Guides, notes.Settings} {
		for name := range byName {
			if f := fs.Lookup(name); f == nil || f.Hidden {
				t.Errorf("%s/notes.yaml: there is no setting %s", referenceDir, name)
			}
		}
	}

	for _, section := range config.Sections(fs) {
		title := section.Title
		if title == "Limits" { // the page has a chapter of that name
			title = "Adjustable limits"
		}

		tables += "\n### " + title + "\n\n" + tableHead("Setting", "Default", "Meaning")
		for _, f := range section.Flags {
			value, text := help.Describe(f)
			def := notes.Defaults[f.Name]
			if m := defaultInWords.FindStringSubmatch(text); m != nil {
				text, def = strings.TrimSuffix(text, m[0]), cmp.Or(def, markCode(m[1]))
			} else if help.Default(f) != "" {
				def = "`" + help.Default(f) + "`"
			}

			text = sentence(text)
			if strings.Contains(value, "|") {
				text = "One of " + codeList(strings.Split(value, "|")) + ". " + text
			}

			name := "`--" + f.Name + "`"
			if guide := notes.Guides[f.Name]; guide != "" {
				name = "[" + name + "](" + guide + ")"
			}
			tables += tableRow(name, def, text+" "+notes.Settings[f.Name])
		}
	}
	return tables
}

// routeCells returns the function that begins a row about some routes of the client port: their
// patterns, and the credential that they need. The operator API has a page of its own.
func routeCells(t *testing.T, node *server.Node) func(...string) string {
	needs := map[string]string{}
	for _, route := range node.Routes() {
		if route.Ports&server.ClientPort != 0 && len(route.Endpoints()) == 0 {
			needs[route.Pattern] = permissionWords[api.Permission(reflect.ValueOf(route).FieldByName("right").Int())] // it is not exported
		}
	}

	routes := newChecklist(t, "route", needs)
	return func(patterns ...string) string {
		need := needs[patterns[0]]
		var shown []string
		for _, pattern := range patterns {
			if routes.take(pattern) != need || need == "" {
				t.Errorf("the routes %q need different or unknown rights", patterns)
			}
			if pattern != "/" && strings.HasSuffix(pattern, "/") {
				pattern += "…"
			}
			shown = append(shown, strings.Replace(strings.TrimPrefix(pattern, "GET "), "MODULE", "/MODULE", 1))
		}
		return codeList(shown) + " | " + need
	}
}

// metricTable returns the function that lists the metrics with some prefixes after "modmirror_".
// It leaves out those of earlier tables.
func metricTable(t *testing.T, node *server.Node, notes referenceNotes) func(...string) string {
	const ours = "modmirror_"
	all := harness.MetricsOf(t, node)
	maps.DeleteFunc(all, func(name string, _ harness.Metric) bool { return !strings.HasPrefix(name, ours) })
	for _, name := range slices.AppendSeq(slices.Concat(notes.Zero, notes.Histograms), maps.Keys(notes.Metrics)) {
		if _, ok := all[name]; !ok {
			t.Errorf("%s/notes.yaml: there is no metric %s", referenceDir, name)
		}
	}

	metrics := newChecklist(t, "metric", all)
	return func(prefixes ...string) string {
		table := tableHead("Metric", "Meaning")
		for _, prefix := range prefixes {
			names := slices.Sorted(maps.Keys(metrics.left))
			names = slices.DeleteFunc(names, func(name string) bool { return !strings.HasPrefix(name, ours+prefix) })
			if len(names) == 0 {
				t.Errorf("%s: no further metric begins with %s", referenceDir, ours+prefix)
			}
			for _, name := range names {
				table += metricRow(name, metrics.take(name), notes)
			}
		}
		return table
	}
}

func metricRow(name string, m harness.Metric, notes referenceNotes) string {
	meaning := strings.TrimSpace(sentence(m.Help) + " " + notes.Metrics[name])
	if slices.Contains(notes.Histograms, name) {
		meaning += " A histogram."
	}
	if len(m.Labels) > 0 {
		meaning += " Labels: " + codeList(m.Labels) + "."
	}
	if slices.Contains(notes.Zero, name) {
		meaning += " **Should be 0.**"
	}
	return tableRow("`"+name+"`", meaning)
}

// alertVariable matches the label or the value that Prometheus puts into a summary.
var alertVariable = regexp.MustCompile(`\{\{ \$(?:labels\.)?(\w+)[^}]*\}\}`)

// alertTables returns a table for each severity. A row has the first clause of the alert's summary,
// and its comment. The other clauses are effects and advice, which the alert itself shows.
func alertTables(t *testing.T) string {
	var file struct{ Groups []struct{ Rules []yaml.Node } }
	if err := yaml.Unmarshal([]byte(harness.ReadDeploy(t, "prometheus/modmirror.rules.yml")), &file); err != nil {
		t.Fatal(err)
	}

	rows := map[string]string{}
	for _, group := range file.Groups {
		for _, node := range group.Rules {
			var rule struct {
				Alert, For          string
				Labels, Annotations map[string]string
			}
			if err := node.Decode(&rule); err != nil {
				t.Fatal(err)
			}

			link := "[" + rule.Alert + "](" + strings.TrimPrefix(rule.Annotations["runbook_url"], "docs/") + ")"
			summary, _, _ := strings.Cut(alertVariable.ReplaceAllString(rule.Annotations["summary"], "*$1*"), ";")
			comment := strings.NewReplacer("# ", "", "\n", " ").Replace(node.HeadComment)
			rows[rule.Labels["severity"]] += tableRow(link, rule.For, sentence(summary)+" "+sentence(comment))
		}
	}

	head := tableHead("Alert", "After", "Meaning")
	return "\n### Critical alerts\n\n" + head + rows["critical"] + "\n### Warnings\n\n" + head + rows["warning"]
}

// problemCell returns the function that begins the row about a kind of problem. The cell links to
// the remedy, so the test of the manual's links also covers those of the health page.
func problemCell(t *testing.T) func(string) string {
	all := map[string]bool{}
	for kind := range problem.Sections {
		all[string(kind)] = true
	}

	kinds := newChecklist(t, "kind of problem", all)
	return func(kind string) string {
		kinds.take(kind)
		page, section, _ := strings.Cut(problem.Kind(kind).Manual(), "#")
		return fmt.Sprintf("[`%s`](%s)", kind, strings.TrimSuffix(page+".md#"+section, "#"))
	}
}
