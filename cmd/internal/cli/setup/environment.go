package setup

import (
	"errors"
	"io/fs"
	"maps"
	"os"
	"path"
	"slices"

	"modmirror/cmd/internal/config"
)

// readEnvironment reads the service's variables, if the setup directory has that file. It also reads
// the files that they name in /etc/modmirror, such as SSL_CERT_FILE, if the directory has those.
func (d *directory) readEnvironment() error {
	file := d.file(config.EnvironmentName)
	text, err := readText(file)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case errors.Is(err, errEmpty):
		text = "# No variables.\n"
	case err != nil:
		return err
	}

	variables, err := config.ParseEnvironment(text)
	if err != nil {
		return config.Errorf("%s: %v", file, err)
	}
	d.files[config.EnvironmentName] = text

	for _, value := range variables {
		name := path.Base(value)
		info, err := os.Stat(d.file(name))
		if value != etcDir+name || err != nil || info.IsDir() {
			continue
		}
		if d.files[name], err = readText(d.file(name)); err != nil {
			return err
		}
	}
	return nil
}

// planEnvironment plans for an environment file that the machine already has.
func (m *Machine) planEnvironment(p *plan, d *directory) error {
	const name = config.EnvironmentName
	text, err := readText(m.path(name))
	if err != nil && !errors.Is(err, errEmpty) {
		return err
	}

	// systemd skips a wrong line of the machine's file, and readEnvironment has checked the other.
	have, _ := config.ParseEnvironment(text)
	want, _ := config.ParseEnvironment(d.files[name])
	switch {
	case maps.Equal(have, want):
	case len(have) == 0: // as it comes from the package
		p.missing = append(p.missing, name)
	default:
		p.differences = append(p.differences, Difference{File: m.path(name), Lines: variableDifferences(have, want)})
		p.rewritten = append(p.rewritten, name)
	}
	return nil
}

// variableDifferences returns the lines of a [Difference] between two environment files. They name
// only the variables, because any value can be a secret.
func variableDifferences(have, want map[string]string) (lines []string) {
	both := maps.Clone(have)
	maps.Copy(both, want)

	for _, name := range slices.Sorted(maps.Keys(both)) {
		old, isOnMachine := have[name]
		next, isInDirectory := want[name]
		switch {
		case !isInDirectory:
			lines = append(lines, "- "+name)
		case !isOnMachine:
			lines = append(lines, "+ "+name)
		case old != next:
			lines = append(lines, name+" differs")
		}
	}
	return lines
}
