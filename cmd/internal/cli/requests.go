package cli

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/client"
	"modmirror/cmd/internal/config"
	"modmirror/mirror/base/printable"
	"modmirror/mirror/base/units"
)

func requestsCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "requests",
		Short: "Explain a slow or failed build",
		Long: `List the requests of all nodes that took a second or more, failed, were refused, or are still
running. Each has the steps that it waited for, such as sumdb@n2 for the checksum database on node
n2. The first line sums them up, and counts parallel requests once. With --id, you also get each
step in order, and the whole error. Times are in this machine's time zone.

Without the admin role, such as after modmirror login, you get only your own requests.

Each node keeps its requests in memory for 24 hours. If some may be missing, such as when a node is
down or has restarted, the command says why and exits with 1. An edge lists only its own requests,
and accepts no admin token, so run the command on its machine to see all clients.`,
		Example: `  modmirror requests --client ci --at 14:02
  modmirror requests --since 10m
  modmirror requests --id 7f3a`,
		Args: cobra.NoArgs,
	}

	var q api.RequestQuery
	fs := cmd.Flags()
	fs.StringVar(&q.Client, "client", "", "only the client with this token `name` or address")
	fs.StringVar(&q.Since, "since", "", "only requests since this age or `time`, such as 12h or 14:00 (default 1h, or 24h with --id)")
	fs.StringVar(&q.At, "at", "", "only requests within five minutes of this `time`, such as 14:02, '14:02 UTC' or '2h ago'")
	fs.StringVar(&q.ID, "id", "", "only requests with this request `id` or trace id")
	target := client.TargetFlags(cmd)
	out := outputFlag(cmd)

	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		now := time.Now()
		if _, err := q.Filter(now); err != nil {
			return config.Errorf("--%v", err)
		}

		q.Since, q.At = withZone(q.Since, now), withZone(q.At, now)
		list, err := api.ListRequests.Call(cmd.Context(), target, q)
		if errors.As(err, new(client.NotFoundError)) {
			return errors.New("the node is starting; try again, or query another node")
		}
		if err != nil {
			return err
		}

		if err := printResult(out, list, func(w io.Writer, _ api.RequestList) error { return printRequests(w, q, list) }); err != nil {
			return err
		}
		for _, note := range list.Notes {
			fmt.Fprintln(cmd.ErrOrStderr(), "note:", printable.Text(note))
		}
		return warningsError("the result may be incomplete", list.Warnings)
	}
	return cmd
}

// withZone adds this machine's time zone to a time. It keeps an age, which the cluster then counts
// by its own clock.
func withZone(text string, now time.Time) string {
	t, ok := units.ReadMoment(strings.TrimSpace(text), now)
	if _, err := units.ParseDuration(strings.TrimSuffix(text, " ago")); err == nil || !ok {
		return text
	}
	return t.Format(time.RFC3339Nano)
}

func printRequests(w io.Writer, q api.RequestQuery, list api.RequestList) error {
	fmt.Fprintln(w, printable.Text(list.Summary(q)))
	if len(list.Requests) == 0 {
		_, err := fmt.Fprintf(w, "found no slow, failed or running request between %s and %s\n",
			list.Since.Local().Format(time.DateTime), list.Until.Local().Format(time.DateTime+" MST"))
		return err
	}

	if err := printClients(w, list.Clients); err != nil {
		return err
	}

	layout := time.TimeOnly
	if list.Requests[0].Time.Local().Format(time.DateOnly) != time.Now().Format(time.DateOnly) {
		layout = time.DateTime
	}

	const maxError = 160
	table := [][]string{{"time", "id", "node", "client", "status", "took", "path", "waited", "error"}}
	for _, r := range list.Requests {
		table = append(table, []string{r.Time.Local().Format(layout), r.ID, r.Node, r.Sender(), r.Outcome(),
			fmt.Sprintf("%.1fs", r.Seconds), r.Path, joinSteps(r.Waited()),
			printable.Truncate(printable.Line(r.Error), maxError)})
	}
	for i, row := range table {
		if q.ID != "" {
			row[len(row)-1] = "" // the details have the whole error
		}
		const node, client = 2, 3
		switch {
		case list.Own != "":
			table[i] = slices.Delete(row, node, client+1)
		case q.Client != "":
			table[i] = slices.Delete(row, client, client+1)
		}
	}

	if err := writeTable(w, dropEmptyLastColumn(table)); err != nil || q.ID == "" {
		return err
	}
	for _, r := range list.Requests {
		printSteps(w, r)
	}
	return nil
}

// printClients prints the totals of some clients, as a paragraph of its own.
func printClients(w io.Writer, clients []api.ClientTotal) error {
	if len(clients) == 0 {
		return nil
	}

	table := [][]string{{"client", "requests", "failed", "waited", "for"}}
	for _, c := range clients {
		table = append(table, []string{c.Client, strconv.Itoa(c.Requests), strconv.Itoa(c.Failed),
			fmt.Sprintf("%.0fs", c.Seconds), joinSteps(c.Waited())})
	}

	fmt.Fprintln(w)
	defer fmt.Fprintln(w)
	return writeTable(w, table)
}

func joinSteps(steps []api.RequestStep) string {
	var texts []string
	for _, s := range steps {
		texts = append(texts, s.String())
	}
	return strings.Join(texts, ", ")
}

// printSteps prints the steps of a request in order, except those that round to zero.
func printSteps(w io.Writer, r api.ListedRequest) {
	title := r.Method + " " + r.Path
	if r.Node != "" {
		title += " at " + r.Node
	}

	fmt.Fprintf(w, "\n%s\n", printable.Line(title))
	for _, s := range r.Steps {
		text := s.Name()
		if s.Joined != "" {
			text += ", started by " + s.Joined
		}
		if s.Seconds >= 0.05 {
			fmt.Fprintf(w, "%7.1fs  %s\n", s.Seconds, printable.Text(text))
		}
	}
	if r.Error != "" {
		fmt.Fprintln(w, "  error:", printable.Line(r.Error))
	}
}
