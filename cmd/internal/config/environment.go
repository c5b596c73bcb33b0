package config

import (
	"context"
	"os"
	"os/exec"
	"strings"
	"time"

	"modmirror/mirror/upstream/git"
)

// Build holds information about this binary, such as the values set at link time.
type Build struct {
	Version string
	// DefaultUpstream is the GOPROXY value of the Go toolchain that built this binary. It is empty
	// if the binary was built without make.
	DefaultUpstream string

	// CloudMetadata lets bucket clients get credentials from a cloud's instance metadata service.
	// Only the real program sets it, so tests that run a command in-process never contact that
	// service.
	CloudMetadata bool

	// OwnsProcess lets a command change the working directory and the environment. It is false when
	// a test runs the command in-process.
	OwnsProcess bool
}

// FromBuild is the [Source] of the upstream list that is linked into the binary.
const FromBuild = "the go toolchain's default at build time"

// Upstream returns the GOPROXY list to fetch from, and where it came from. It tries, in order: the
// --upstream setting, the default set at link time, $GOPROXY, and go env. No proxy is hard-coded.
func (b Build) Upstream(ctx context.Context, setting string) (list, source string, err error) {
	if setting != "" {
		return setting, "--upstream", nil
	}
	if b.DefaultUpstream != "" {
		return b.DefaultUpstream, FromBuild, nil
	}
	if v := os.Getenv("GOPROXY"); v != "" {
		return v, "$GOPROXY", nil
	}

	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	if out, err := exec.CommandContext(ctx, "go", "env", "GOPROXY").Output(); err == nil {
		if v := strings.TrimSpace(string(out)); v != "" {
			return v, "go env GOPROXY", nil
		}
	}
	return "", "", Errorf("no upstream: this binary was built without make, $GOPROXY is empty and there is no go command to query; set --upstream to a GOPROXY list, or --offline")
}

// UserAgent returns the User-Agent header for outgoing requests.
func (b Build) UserAgent() string { return "modmirror/" + b.Version }

// gitVariables lists the environment variables that are passed on to git. Each key is a variable of
// this process, and its value is the name under which git expects that variable.
var gitVariables = map[string]string{
	"PATH":          "PATH",
	"HTTPS_PROXY":   "HTTPS_PROXY",
	"https_proxy":   "https_proxy",
	"HTTP_PROXY":    "HTTP_PROXY",
	"http_proxy":    "http_proxy",
	"NO_PROXY":      "NO_PROXY",
	"no_proxy":      "no_proxy",
	"SSL_CERT_FILE": "GIT_SSL_CAINFO",
	"SSL_CERT_DIR":  "GIT_SSL_CAPATH",
}

// Git returns the configuration for git repositories, whose clones are kept in dir.
func Git(dir string) git.Config {
	c := git.Config{Dir: dir}
	for name, gitName := range gitVariables {
		if value := os.Getenv(name); value != "" {
			c.Env = append(c.Env, gitName+"="+value)
		}
	}
	return c
}

var directEntry = LazyRegexp(`(^|[,|])\s*direct\s*($|[,|].*)`)

// CutDirect replaces "direct" and anything after it in a GOPROXY list with "off". The result
// contains only proxies, so the caller can use it without setting up git.
func CutDirect(list string) (proxies string, found bool) {
	proxies = directEntry().ReplaceAllString(list, "${1}off")
	return proxies, proxies != list
}
