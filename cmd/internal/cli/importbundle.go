package cli

import (
	"cmp"
	"fmt"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/mod/sumdb/note"

	"modmirror/cmd/internal/config"
	"modmirror/cmd/internal/feature/bundle"
	"modmirror/cmd/internal/feature/bundle/receive"
	"modmirror/cmd/internal/feature/importer"
	"modmirror/mirror/base/textfile"
	"modmirror/replicate/backup"
)

// areBundles reports whether all arguments are bundle files. It fails if there are several
// arguments and one is not a bundle, because other sources must be imported one at a time.
func areBundles(args []string, ids backup.Identities) (bool, error) {
	for _, name := range args {
		isBundle, err := bundle.IsFile(name, ids)
		switch {
		case err != nil:
			return false, config.Errorf("%s: %v", name, err)
		case !isBundle && len(args) > 1:
			return false, config.Errorf("%s is not a bundle; import one store at a time", name)
		case !isBundle:
			return false, nil
		}
	}
	return true, nil
}

// readExporterKey returns the verifier key given with --exporter-key. The flag's value is either
// the key itself or the name of a file. The file may contain just the key, or the whole line that
// "modmirror export" printed.
func readExporterKey(value string) (string, error) {
	if _, err := note.NewVerifier(value); err == nil || value == "" {
		return value, nil
	}

	data, err := textfile.Read(value, textfile.MaxSize)
	text := string(data)
	if _, rest, ok := strings.Cut(text, "--exporter-key "); ok {
		text = rest
	}

	key := strings.TrimSpace(text)
	if _, parseErr := note.NewVerifier(key); err != nil || parseErr != nil {
		return "", config.Errorf("--exporter-key: want the key that modmirror export printed, or a file with that key")
	}
	return key, nil
}

func (c *importRun) importBundles(cmd *cobra.Command, files []string, ids backup.Identities) (err error) {
	cfg := receive.Config{Files: files, Identities: ids, Sums: c.Sums, Jobs: c.Jobs}
	if cfg.Key, err = readExporterKey(c.exporterKey); err != nil {
		return err
	}

	if c.DryRun {
		cfg.Databases, err = config.ParseDatabases(c.sumDBs)
		if err != nil {
			return err
		}
	} else {
		cfg.Conn, err = c.node.DialWithRetries(cmd.Context(), retryConfig(c.bar))
		if err != nil {
			return err
		}
		defer cfg.Conn.Close()
	}

	if cfg.Work, err = os.MkdirTemp(c.tempDir, "modmirror-import-"); err != nil {
		return config.Errorf("%v; name another directory with --temp-dir", err)
	}
	defer os.RemoveAll(cfg.Work)

	cfg.Progress = c.bar.Versions
	cfg.Problem = c.reportProblem
	cfg.Begin = func(file string, b bundle.Contents) {
		c.bar.Done()
		fmt.Fprintf(cmd.ErrOrStderr(), "%s is part %d of %d of the bundle %s\n", file, b.Part, b.Parts, b.ID)
	}
	report, importErr := receive.Run(cmd.Context(), cfg)
	c.bar.Done()

	err = c.out.report(struct {
		receive.Report
		Problems []importer.Problem `json:"problems"`
	}{report, c.problems})
	if importErr != nil {
		return fmt.Errorf("the import stopped: %w", importErr)
	}
	return cmp.Or(err, failIf(len(report.Counts) > 0))
}
