package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/mod/semver"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/client"
	"modmirror/cmd/internal/config"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/base/units"
	"modmirror/mirror/guard/ledger"
)

func listCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "list [PATTERN[@VERSIONS]]",
		Short: "List the stored modules, with versions, size, last use and licence",
		Long: `List shows the modules that the mirror stores, without removed versions. A pattern also matches the
modules below a path, and a plain word matches any part of a path. A token sees the public modules,
and the private ones that it may read. An admin sees all.

ZIPS counts the versions with source code; for the others, the go command needed only the go.mod.
SIZE is that of the zips. LAST USE is the day (UTC) of the last download of a zip from any node or
edge, or "-" if there was none within --ledger-keep.

LICENCES are those of the public versions. A large mirror may have zips that it has not read yet;
--licenses reads them all, which is needed only once.

--since shows what is new: a row for each version whose first file was stored in that period, with the
day (UTC) in FIRST STORED. A later zip does not make a version new again.

If LAST USE may be out of date, such as when a node is down, list says why and exits with 1.`,
		Example: `  modmirror list
  modmirror list --sort size | head
  modmirror list --since 7d
  modmirror list 'golang.org/x/net@<v0.30.0' --versions
  modmirror list --versions --licenses --json`,
		Args: cobra.MaximumNArgs(1),
	}

	target := client.TargetFlags(cmd)
	perVersion := cmd.Flags().Bool("versions", false, "print a row for each version")
	allLicences := cmd.Flags().Bool("licenses", false, "wait until the licence of every stored zip is known")
	since := cmd.Flags().String("since", "",
		"only versions first stored from this `time` on: a date in UTC, an RFC 3339 time, or an age such as 7d")
	order := cmd.Flags().String("sort", "name", "`name|size|use`: by path, largest first, or most recently used first")
	out := outputFlag(cmd)

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		compare := moduleOrders[strings.ToLower(*order)]
		if compare == nil {
			return config.Errorf("--sort %q: want name, size or use", *order)
		}
		*perVersion = *perVersion || *since != ""
		query := api.ModuleQuery{Match: patternArg(args), Versions: strconv.FormatBool(*perVersion), Since: *since}
		query.Licences = strconv.FormatBool(*allLicences)
		if _, err := query.SinceTime(time.Now()); err != nil {
			return config.Errorf("--%v", err)
		}

		word := ""
		if !strings.ContainsAny(query.Match, "./*?[@,") {
			word, query.Match = strings.ToLower(query.Match), ""
		}
		if err := (ledger.Query{Match: query.Match}).Check(); err != nil {
			return config.Errorf("%v", err)
		}

		if *since != "" {
			if err := refuseOldMirror(cmd, target); err != nil {
				return err
			}
		}

		list, err := listModules(cmd.Context(), target, query)
		if err != nil {
			return err
		}
		list.Modules = slices.DeleteFunc(list.Modules, func(m api.StoredModule) bool {
			return !strings.Contains(strings.ToLower(m.Module), word)
		})
		slices.SortFunc(list.Modules, moduleOrders["name"])
		slices.SortStableFunc(list.Modules, compare)

		err = printResult(out, list, func(w io.Writer, list api.ModuleList) error {
			optional := []string{"highest", "zips", "versions"}
			if !*allLicences {
				optional = append(optional, "licences")
			}
			return printModules(w, list, *perVersion, terminalWidth(cmd), optional)
		})
		if !out.asJSON { // on standard error, so that a pipe gets only the table
			fmt.Fprintln(cmd.ErrOrStderr(), moduleTotals(list))
		}
		if *since != "" && slices.ContainsFunc(list.Modules, func(m api.StoredModule) bool { return m.FirstStored.IsZero() }) {
			fmt.Fprintln(cmd.ErrOrStderr(), "versions without a day may be older: the release that stored them recorded no times")
		}
		if *allLicences && slices.ContainsFunc(list.Modules, func(m api.StoredModule) bool { return m.Unread > 0 }) {
			err = cmp.Or(err, errors.New("some zips are unavailable, so their licences are missing; see modmirror status"))
		}
		return cmp.Or(err, warningsError("the last use may be later than shown", list.Warnings))
	}
	return cmd
}

var moduleOrders = map[string]func(a, b api.StoredModule) int{
	"name": func(a, b api.StoredModule) int {
		if a.Module != b.Module {
			return strings.Compare(a.Module, b.Module)
		}
		return semver.Compare(a.Version, b.Version)
	},
	"size": func(a, b api.StoredModule) int { return cmp.Compare(b.Bytes, a.Bytes) },
	"use":  func(a, b api.StoredModule) int { return b.LastUsed.Compare(a.LastUsed) },
}

// listModules requests all pages of a query.
func listModules(ctx context.Context, from api.Transport, query api.ModuleQuery) (api.ModuleList, error) {
	all := api.ModuleList{Modules: []api.StoredModule{}}
	for {
		page, err := api.ListModules.Call(ctx, from, query)
		if errors.As(err, new(client.NotFoundError)) {
			return all, errors.New("the mirror cannot list its modules (404): the node is starting, " +
				"or the URL is wrong; modmirror status shows which")
		}
		if err != nil {
			return all, err
		}

		if query.Since != "" {
			all.Since, query.Since = page.Since, page.Since.Format(time.RFC3339Nano) // the same period for all pages
		}

		all.Modules = append(all.Modules, page.Modules...)
		for _, warning := range page.Warnings {
			if !slices.Contains(all.Warnings, warning) {
				all.Warnings = append(all.Warnings, warning)
			}
		}

		if page.Next == "" {
			return all, nil
		}
		if page.Next <= query.After {
			return all, fmt.Errorf("the mirror repeats the page after %q; does a proxy drop the query string?", query.After)
		}
		query.After = page.Next
	}
}

// printModules writes the table, without the optional columns that exceed the width.
func printModules(w io.Writer, list api.ModuleList, perVersion bool, width int, optional []string) error {
	if len(list.Modules) == 0 {
		return nil
	}

	table := [][]string{{"module", "versions", "zips", "size", "last use", "highest", "licences"}}
	if perVersion {
		table[0] = []string{"module", "version", "zips", "size", "last use", "licences"}
	}

	for _, m := range list.Modules {
		zips, size, used := strconv.Itoa(m.Zips), disk.Size(m.Bytes), dayOrEmpty(m.LastUsed)
		if perVersion {
			table = append(table, []string{m.Module, m.Version, zips, size, used, licencesOf(m)})
		} else {
			table = append(table, []string{m.Module, strconv.Itoa(m.Versions), zips, size, used, m.Version, licencesOf(m)})
		}
	}

	if !list.Since.IsZero() {
		const column = 2 // after the version
		table[0] = slices.Insert(table[0], column, "first stored")
		for i, m := range list.Modules {
			table[i+1] = slices.Insert(table[i+1], column, dayOrEmpty(m.FirstStored))
		}
	}

	dropped := dropColumns(table, width, optional)
	if err := writeTable(w, table); err != nil || len(dropped) == 0 {
		return err
	}
	_, err := fmt.Fprintf(w, "\nno room for %s; piped output has all columns\n", strings.ToUpper(strings.Join(dropped, ", ")))
	return err
}

func dayOrEmpty(t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return t.UTC().Format(time.DateOnly)
}

func licencesOf(m api.StoredModule) string {
	text := strings.Join(m.Licences, ", ")
	if m.Unread > 0 {
		text += fmt.Sprintf(" (%d unread)", m.Unread)
	}
	return strings.TrimSpace(text)
}

func moduleTotals(list api.ModuleList) string {
	if len(list.Modules) == 0 && !list.Since.IsZero() {
		return "no matching version was first stored since " + list.Since.UTC().Format(time.RFC3339)
	}
	if len(list.Modules) == 0 {
		return "no stored module matches"
	}

	paths := map[string]bool{}
	var total api.StoredModule
	for _, m := range list.Modules {
		paths[m.Module] = true
		total.Versions += m.Versions
		total.Zips += m.Zips
		total.Bytes += m.Bytes
	}
	return fmt.Sprintf("%s, %s (%d with a zip), %s",
		units.Count(len(paths), "module"), units.Count(total.Versions, "version"), total.Zips, disk.Size(total.Bytes))
}
