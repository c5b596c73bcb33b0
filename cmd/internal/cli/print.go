package cli

import (
	"bufio"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"text/tabwriter"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"modmirror/cmd/internal/client"
	"modmirror/cmd/internal/config"
	"modmirror/mirror/base/printable"
	"modmirror/mirror/base/report/progress"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/base/retry/outlast"
	"modmirror/replicate/cluster"
)

// confirm asks the operator to confirm an action by typing its name, such as "remove". It does not
// accept "y", which people tend to type without reading the question.
func confirm(in io.Reader, out io.Writer, verb string) error {
	fmt.Fprintf(out, "type %q to continue: ", verb)
	line, err := bufio.NewReader(io.LimitReader(in, 1<<10)).ReadString('\n')
	if err != nil && !errors.Is(err, io.EOF) {
		return err
	}

	if strings.TrimSpace(line) != verb {
		return errors.New("nothing was changed")
	}
	return nil
}

func isTerminal(in io.Reader) bool {
	f, ok := in.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}

// output prints the result of a command: as JSON with --json, and otherwise as human-readable text.
//
// It is also the writer for plans, questions and progress. With --json, that text goes to standard
// error, so that standard output contains only the result.
type output struct {
	cmd    *cobra.Command
	asJSON bool
}

// outputFlag declares --json, and returns the output that the flag controls.
func outputFlag(cmd *cobra.Command) *output {
	o := &output{cmd: cmd}
	cmd.Flags().BoolVar(&o.asJSON, "json", false, "print JSON")
	return o
}

// Write writes human-readable text to standard output, or to standard error with --json.
func (o *output) Write(p []byte) (int, error) {
	if o.asJSON {
		return o.cmd.ErrOrStderr().Write(p)
	}
	return o.cmd.OutOrStdout().Write(p)
}

// confirmUnless is like [confirm], but does not ask if the operator has set --yes.
func (o *output) confirmUnless(yes bool, verb string) error {
	if yes {
		return nil
	}
	return confirm(o.cmd.InOrStdin(), o, verb)
}

// printResult prints v as JSON, or calls text to print it in human-readable form.
func printResult[T any](o *output, v T, text func(io.Writer, T) error) error {
	if o.asJSON {
		return printJSON(o.cmd.OutOrStdout(), v)
	}

	// Buffer the output, because a tabwriter issues a separate write for each cell.
	w := bufio.NewWriter(o.cmd.OutOrStdout())
	return cmp.Or(text(w, v), w.Flush())
}

// result is like [printResult], but builds the text from a format string.
func (o *output) result(v any, format string, args ...any) error {
	return printResult(o, v, func(w io.Writer, _ any) error {
		_, err := fmt.Fprintf(w, format, args...)
		return err
	})
}

// printer is a result that can write itself as text.
type printer interface{ Print(io.Writer) error }

// report is like [printResult], but uses the result's Print method.
func (o *output) report(r printer) error {
	return printResult(o, r, func(w io.Writer, r printer) error { return r.Print(w) })
}

// failIf makes a command fail without a further message, if its printed result shows a failure.
func failIf(failed bool) error {
	if failed {
		return client.ErrReported
	}
	return nil
}

// object is a JSON object, for results that are too simple to need a type of their own.
type object = map[string]any

func printJSON(w io.Writer, v any) error {
	enc := json.NewEncoder(w)
	enc.SetIndent("", "  ")
	return enc.Encode(v)
}

// printUnconfirmed prints a warning for each node that has not yet confirmed a rule change, and may
// therefore still enforce the old rules.
func printUnconfirmed(w io.Writer, nodes []cluster.Unconfirmed) {
	for _, n := range nodes {
		why := "it does not respond. If it is running, it keeps its old rules until it reaches the cluster again: stop it, or take it out of the load balancer"
		if n.Answers {
			why = "it is behind in the Raft log; see modmirror cluster status"
		}
		fmt.Fprintf(w, "warning: node %s does not have this change yet: %s\n", printable.Text(n.Name), why)
	}
}

// printWarnings writes each warning to standard error.
func printWarnings(cmd *cobra.Command, warnings []string) {
	for _, text := range warnings {
		fmt.Fprintln(cmd.ErrOrStderr(), "warning:", text)
	}
}

// printNodeWarnings is like [printWarnings], but sanitizes the text so that a node cannot send
// escape sequences to the terminal.
func printNodeWarnings(cmd *cobra.Command, warnings []string) {
	for _, text := range warnings {
		fmt.Fprintln(cmd.ErrOrStderr(), "warning:", printable.Text(text))
	}
}

// rowFunc prints one row of a two-column table: a name and a formatted value. An empty name
// continues the row above.
type rowFunc func(name, format string, args ...any)

func newTable(w io.Writer) *tabwriter.Writer { return tabwriter.NewWriter(w, 0, 0, 2, ' ', 0) }

// retryConfig returns the retry settings for a long-running command. While the command waits to
// retry, it prints messages above the progress bar.
func retryConfig(bar *progress.Bar) outlast.Config {
	say := func(line string) { bar.Println(config.HideCredentials(line)) }
	return outlast.Config{Window: retry.DefaultWindow, Say: say}
}
