package account

import (
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"

	"modmirror/mirror"
	"modmirror/mirror/artifact"
)

// Programs locates the modmirror binaries that a node offers for download. Users need the binary in
// order to log in, so these routes require no authentication:
//
//	GET /v1/program/                        lists the file names, one per line
//	GET /v1/program/modmirror_linux_amd64   downloads a binary by its release name
//	GET /v1/program/modmirror_Linux_x86_64  does the same, using the output of uname
type Programs struct {
	// Dir is the directory with the builds for other platforms, and may be empty. It is read for
	// each request, so replacing a binary needs no restart.
	Dir string
}

const programPath = "/v1/program/"

// platform is a GOOS and a GOARCH.
type platform struct{ system, arch string }

var (
	ownPlatform = platform{runtime.GOOS, runtime.GOARCH}
	systemNames = map[string]string{"linux": "Linux", "darwin": "macOS", "windows": "Windows"}
	unameArchs  = strings.NewReplacer("x86_64", "amd64", "aarch64", "arm64")
)

// platforms returns the platforms that a client can request. It acts as an allowlist, so no other
// file in the directory is ever served.
func platforms() []platform {
	all := []platform{ownPlatform}
	for _, system := range []string{"linux", "darwin", "windows"} {
		for _, arch := range []string{"amd64", "arm64"} {
			if other := (platform{system, arch}); other != ownPlatform {
				all = append(all, other)
			}
		}
	}
	return all
}

func (p platform) fileName() string {
	name := "modmirror_" + p.system + "_" + p.arch
	if p.system == "windows" {
		name += ".exe"
	}
	return name
}

// locate returns the path of the binary for a platform. If the operator offers none, the error is
// [fs.ErrNotExist].
func (p Programs) locate(target platform) (string, error) {
	switch {
	case target == ownPlatform && target.system == "linux":
		// This path refers to the running binary even after an upgrade has replaced its file.
		return "/proc/self/exe", nil
	case target == ownPlatform:
		return os.Executable()
	case p.Dir == "":
		return "", fs.ErrNotExist
	}

	if _, err := os.Stat(p.Dir); err != nil {
		return "", errors.New("the directory is missing or not readable by the mirror's user")
	}

	file := filepath.Join(p.Dir, target.fileName())
	info, err := os.Stat(file)
	if err == nil && (!info.Mode().IsRegular() || info.Size() == 0) {
		return "", errors.New("it is empty, or not a file")
	}
	return file, err
}

// available returns the platforms for which a binary can be downloaded.
func (p Programs) available() []platform {
	return slices.DeleteFunc(platforms(), func(target platform) bool {
		_, err := p.locate(target)
		return err != nil
	})
}

// open opens the binary with the given file name. Its errors are safe to show to clients.
func (p Programs) open(name string) (*os.File, error) {
	all := platforms()
	i := slices.IndexFunc(all, func(target platform) bool { return target.fileName() == name })
	if i < 0 {
		return nil, fmt.Errorf("there is no such binary; %s lists them: %w", programPath, fs.ErrNotExist)
	}

	var f *os.File
	file, err := p.locate(all[i])
	if err == nil {
		f, err = os.Open(file)
	}
	if e, ok := errors.AsType[*fs.PathError](err); ok {
		err = e.Err
	}

	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, fmt.Errorf("this mirror has no %s; its operator can put it into --program-dir: %w",
			name, fs.ErrNotExist)
	case err != nil:
		return nil, fmt.Errorf("read %s: %v; the operator must check --program-dir: %w",
			name, err, artifact.ErrUnavailable)
	}
	return f, nil
}

// ServeProgram handles GET requests under /v1/program/. If it returns an error, it has not written
// a response.
func (p *Pages) ServeProgram(w http.ResponseWriter, r *http.Request) error {
	name := unameArchs.Replace(strings.ToLower(strings.TrimPrefix(r.URL.Path, programPath)))
	if name == "" {
		var list strings.Builder
		for _, target := range p.config.Programs.available() {
			fmt.Fprintln(&list, target.fileName())
		}
		mirror.SendText(w, r, list.String())
		return nil
	}

	release, err := p.downloads.Take(r)
	if err != nil {
		return fmt.Errorf("%v: %w", err, artifact.ErrUnavailable)
	}
	defer release()

	f, err := p.config.Programs.open(name)
	if err != nil {
		return err
	}
	defer f.Close()

	w.Header().Set("Content-Type", "application/octet-stream")
	w.Header().Set("Content-Disposition", "attachment; filename="+name)
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.Header().Set("Cache-Control", "no-store")
	http.ServeContent(w, r, "", time.Time{}, f)
	return nil
}

// These shell commands install the modmirror binary. They replace an existing one only after the
// download is complete, because the go command runs it whenever it needs a token. They refuse
// redirects, which could lead to a gateway's login page. The mirror's address needs no quoting. On
// Windows, the target directory is already in the PATH, and curl.exe would by default reject a
// company CA that has no revocation list.
const (
	installSh = `(f="$HOME/.local/bin/modmirror"; curl -fsSL --max-redirs 0 --create-dirs -o "$f.new" ` +
		`"%smodmirror_$(uname -s)_$(uname -m)" && chmod +x "$f.new" && mv "$f.new" "$f") && PATH="$HOME/.local/bin:$PATH"`

	installPowerShell = `$f = "$env:LOCALAPPDATA\Microsoft\WindowsApps\modmirror.exe"; ` +
		`curl.exe -fsSL --ssl-revoke-best-effort --max-redirs 0 -o "$f.new" "%s"; ` +
		`if ($LASTEXITCODE -eq 0) { Move-Item -Force "$f.new" $f }`
)

// installation is the data for the "install" template.
type installation struct {
	// Systems is a human-readable list of the platforms for which a binary is available.
	Systems string
	// Sh and PowerShell are the install commands for Unix and Windows. Each is empty if no matching
	// binary is available.
	Sh, PowerShell string
}

func (p Programs) installation(mirrorURL string) installation {
	var in installation
	var systems []string
	for _, target := range p.available() {
		systems = append(systems, systemNames[target.system]+" on "+target.arch)

		if target.system != "windows" {
			in.Sh = fmt.Sprintf(installSh, mirrorURL+programPath)
		} else if in.PowerShell == "" {
			// Use the first Windows build. The amd64 one is listed first, and also runs on arm64.
			in.PowerShell = fmt.Sprintf(installPowerShell, mirrorURL+programPath+target.fileName())
		}
	}

	in.Systems = strings.Join(systems, ", ")
	return in
}
