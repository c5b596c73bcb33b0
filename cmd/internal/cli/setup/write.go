package setup

import (
	"crypto/tls"
	"embed"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"text/template"
	"time"

	"modmirror/cmd/internal/config"
	"modmirror/mirror/base/disk"
	"modmirror/replicate/peer"
)

//go:embed *.tmpl
var templateFiles embed.FS

// CheckNew returns an error if dir exists.
func CheckNew(dir string) error {
	if _, err := os.Lstat(dir); err == nil {
		return fmt.Errorf("%s exists, and init overwrites nothing: edit the files in it, or name a new directory", dir)
	}
	return nil
}

// Write creates the setup directory dir, which must not exist. The directory is readable only by
// its owner. Write returns the names of the files it created.
func Write(dir string, a *Answers) (names []string, err error) {
	dir = filepath.Clean(dir)
	if err := CheckNew(dir); err != nil {
		return nil, err
	}
	if err := a.validate(); err != nil {
		return nil, err
	}
	files, err := a.files()
	if err != nil {
		return nil, err
	}

	tempDir, err := os.MkdirTemp(filepath.Dir(dir), ".modmirror-init-")
	if errors.Is(err, fs.ErrNotExist) {
		return nil, config.Errorf("the directory %s does not exist", filepath.Dir(dir))
	} else if err != nil {
		return nil, err
	}
	defer os.RemoveAll(tempDir)

	for name, text := range files {
		file := filepath.Join(tempDir, name)
		if err := errors.Join(os.WriteFile(file, []byte(text), 0o600), disk.SyncFile(file)); err != nil {
			return nil, err
		}
	}

	if _, err := readDirectory(tempDir); err != nil {
		reason := strings.ReplaceAll(err.Error(), tempDir+string(filepath.Separator), "")
		return nil, config.Errorf("nothing was written, because the answers give invalid settings: %s", reason)
	}

	if err := disk.SyncDir(tempDir); err != nil {
		return nil, err
	}
	// The rename fails if someone has created dir in the meantime.
	if err := os.Rename(tempDir, dir); err != nil {
		return nil, err
	}
	return slices.Sorted(maps.Keys(files)), disk.SyncDir(filepath.Dir(dir))
}

// files returns the contents of the setup directory, by name.
func (a *Answers) files() (map[string]string, error) {
	files := map[string]string{config.TokenName: peer.NewToken().String() + "\n"}
	templates, err := template.New("").Funcs(template.FuncMap{
		"quote":    strconv.Quote,
		"list":     listYAML,
		"join":     strings.Join,
		"contains": strings.Contains,
		// secret copies a file into the setup directory, and returns the path at which it will be
		// installed.
		"secret": func(name, source string) (path string, err error) {
			files[name], err = readText(source)
			return etcDir + name, err
		},
	}).ParseFS(templateFiles, "*.tmpl")
	if err != nil {
		return nil, err
	}

	var renderErr error
	render := func(name, templateName string, data any) {
		var text strings.Builder
		renderErr = errors.Join(renderErr, templates.ExecuteTemplate(&text, templateName+".tmpl", data))
		files[name] = text.String()
	}
	render(settingsName, settingsName, a)
	render(policyName, policyName, a)
	for _, job := range a.jobs() {
		render(job.Name+".service", "job.service", job)
		render(job.Name+".timer", "job.timer", job)
	}
	if renderErr != nil {
		return nil, renderErr
	}

	files[".gitignore"] = gitIgnore(files)

	if a.Cert != "" {
		return files, a.checkCertificate(files["tls.crt"], files["tls.key"])
	}
	return files, nil
}

// gitIgnore returns a .gitignore for the secrets among the files of a new setup directory, and for the
// signing keys that an installation adds.
func gitIgnore(files map[string]string) string {
	text := "# The secrets of this directory, from \"modmirror init\". Add those that you put here later.\n" +
		"# To commit a secret that you have encrypted, delete its line.\n"
	for _, name := range slices.Sorted(maps.Keys(files)) {
		isPublic := isUnit(name) || slices.Contains([]string{settingsName, policyName, "tls.crt"}, name)
		if !isPublic {
			text += "/" + name + "\n"
		}
	}
	return text + "/" + keyDir + "/\n"
}

func listYAML(items []string) string {
	var quoted []string
	for _, item := range items {
		quoted = append(quoted, strconv.Quote(item))
	}
	return "[" + strings.Join(quoted, ", ") + "]"
}

// Warnings returns the likely mistakes in the settings of a setup directory.
func Warnings(dir string) []string {
	d, err := readDirectory(dir)
	if err != nil {
		return []string{err.Error()}
	}
	return d.config.warnings
}

func (a *Answers) checkCertificate(cert, key string) error {
	pair, err := tls.X509KeyPair([]byte(cert), []byte(key))
	if err != nil {
		return config.Errorf("--listen-cert %s and --listen-key %s are not a matching pair of PEM files: %v", a.Cert, a.Key, err)
	}

	if end := pair.Leaf.NotAfter; time.Now().After(end) {
		return config.Errorf("--listen-cert %s expired on %s: renew it", a.Cert, end.Format(time.DateOnly))
	}
	// Tolerate a name mismatch behind a load balancer, which may present its own certificate to
	// clients.
	if err := pair.Leaf.VerifyHostname(a.Name); err != nil && len(a.TrustedProxies) == 0 {
		return config.Errorf("--listen-cert %s does not match --name: %v", a.Cert, err)
	}
	return nil
}
