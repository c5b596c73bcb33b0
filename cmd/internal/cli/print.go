package cli

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"text/tabwriter"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"modmirror/mirror/artifact"
	"modmirror/replicate/cluster"
)

// confirm asks the operator to type the verb. A plain "y" is typed too easily by habit.
func confirm(in io.Reader, out io.Writer, verb string) error {
	fmt.Fprintf(out, "type %q to continue: ", verb)
	line, err := bufio.NewReader(io.LimitReader(in, 1<<10)).ReadString('\n')
	if err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	if strings.TrimSpace(line) != verb {
		return errors.New("nothing is changed")
	}
	return nil
}

func isTerminal(in io.Reader) bool {
	f, ok := in.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}

// output is the writer for a command that prints plans, questions or progress before its result.
// With --json, that text goes to standard error, so that standard output has only the result.
type output struct {
	cmd    *cobra.Command
	asJSON *bool
}

// outputFlag declares --json.
func outputFlag(cmd *cobra.Command) output { return output{cmd, jsonFlag(cmd)} }

// Write writes text for people.
func (o output) Write(p []byte) (int, error) {
	if *o.asJSON {
		return o.cmd.ErrOrStderr().Write(p)
	}
	return o.cmd.OutOrStdout().Write(p)
}

// result prints v with --json, and the text otherwise.
func (o output) result(v any, format string, args ...any) error {
	if *o.asJSON {
		return printJSON(o.cmd.OutOrStdout(), v)
	}
	_, err := fmt.Fprintf(o, format, args...)
	return err
}

// object is a small JSON result.
type object = map[string]any

func printJSON(w io.Writer, v any) error {
	enc := json.NewEncoder(w)
	enc.SetIndent("", "  ")
	return enc.Encode(v)
}

// printReport is printResult for a report that can print itself.
func printReport(w io.Writer, asJSON bool, r interface{ Print(io.Writer) error }) error {
	if asJSON {
		return printJSON(w, r)
	}
	return r.Print(w)
}

// printUnconfirmed warns of the nodes that do not have a change of the rules yet.
func printUnconfirmed(w io.Writer, nodes []cluster.Unconfirmed) {
	for _, n := range nodes {
		why := "it does not answer. If it runs, it keeps its old rules until it hears the cluster again: stop it, or take it out of the load balancer"
		if n.Answers {
			why = "it is behind in the log; see modmirror cluster status"
		}
		fmt.Fprintf(w, "warning: node %s does not have this change yet: %s\n", artifact.PlainText(n.Name), why)
	}
}

// printResult prints v as JSON, or calls text to print it for people.
func printResult[T any](w io.Writer, asJSON bool, v T, text func(io.Writer, T) error) error {
	if asJSON {
		return printJSON(w, v)
	}
	return text(w, v)
}

func jsonFlag(cmd *cobra.Command) *bool { return cmd.Flags().Bool("json", false, "print JSON") }

func newTable(w io.Writer) *tabwriter.Writer { return tabwriter.NewWriter(w, 0, 0, 2, ' ', 0) }
