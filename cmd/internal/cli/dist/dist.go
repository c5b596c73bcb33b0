// Package dist generates the files that are installed beside the binary: man pages, shell
// completions, the commented settings file and a software bill of materials.
//
// They are derived from the commands and the build information, so a new flag or dependency needs
// no change here. They contain no timestamps or local paths, so the output for a given binary is
// reproducible.
package dist

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"
)

// Command returns the hidden command that deploy/package/stage.sh runs.
func Command() *cobra.Command {
	return &cobra.Command{
		Use:    "generate BINARY DIR",
		Short:  "Write man pages, completions, the settings file and the SBOM of BINARY to DIR",
		Hidden: true,
		Args:   cobra.ExactArgs(2),
		RunE:   func(cmd *cobra.Command, args []string) error { return generate(cmd.Root(), args[0], args[1]) },
	}
}

// generate writes all generated files to dir, using the directory layout of /usr/share.
func generate(root *cobra.Command, binary, dir string) error {
	serve, _, err := root.Find([]string{"serve"})
	if err != nil {
		return err
	}
	code, err := os.ReadFile(binary)
	if err != nil {
		return err
	}
	info, err := readBuildInfo(binary)
	if err != nil {
		return fmt.Errorf("read the build information of %s: %w", binary, err)
	}

	var bash, zsh, fish, bom bytes.Buffer
	const withDescriptions = true
	err = errors.Join(
		root.GenBashCompletionV2(&bash, withDescriptions),
		root.GenZshCompletion(&zsh),
		root.GenFishCompletion(&fish, withDescriptions),
		writeSBOM(&bom, root.Version, code, info),
	)
	if err != nil {
		return err
	}

	files := map[string]string{
		"bash-completion/completions/modmirror":    bash.String(),
		"zsh/site-functions/_modmirror":            zsh.String(),
		"fish/vendor_completions.d/modmirror.fish": fish.String(),
		"doc/modmirror/sbom.cdx.json":              bom.String(),
		"modmirror/modmirror.yaml":                 Settings(serve.Flags()),
	}
	for _, cmd := range commands(root) {
		files["man/man1/"+pageName(cmd)+".1"] = manPage(cmd)
	}

	for name, text := range files {
		path := filepath.Join(dir, filepath.FromSlash(name))
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			return err
		}
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			return err
		}
	}
	return nil
}

// commands returns cmd and all its visible subcommands, recursively.
func commands(cmd *cobra.Command) []*cobra.Command {
	all := []*cobra.Command{cmd}
	for _, sub := range cmd.Commands() {
		if sub.IsAvailableCommand() {
			all = append(all, commands(sub)...)
		}
	}
	return all
}
