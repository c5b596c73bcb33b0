package setup

import (
	"context"
	"crypto/tls"
	"errors"
	"os"
	"path"
	"slices"
	"strings"

	"modmirror/cmd/internal/config"
	"modmirror/mirror/upstream"
)

// checkPlan validates the settings and secrets that the machine would have, as far as that is
// possible before they are installed. [Machine.apply] tests the rest.
func (m *Machine) checkPlan(ctx context.Context, d *directory, p *plan) error {
	c, err := parseSettings(d.file(settingsName), p.settings)
	if err != nil {
		return config.Errorf("%s does not fit --zone, --role or the settings at the end of %s, so nothing was changed: %v",
			d.file(settingsName), m.path(settingsName), err)
	}
	if err := m.checkOtherFiles(ctx, d, &c.Node); err != nil {
		return err
	}

	if p.writes(settingsName) {
		c.Cluster.TokenFile = d.file(config.TokenName)
		if err := errors.Join(c.Check(), checkSourceURLs(&c.Node)); err != nil {
			return config.Errorf("%s: %v; nothing was changed", d.file(settingsName), err)
		}
	}
	return m.checkKeyPair(d, p, &c.Node)
}

// checkSourceURLs parses the settings upstream and follow, as a node does when it starts.
func checkSourceURLs(c *config.Node) error {
	network := upstream.Config{Self: []string{c.Listen}}
	if c.Follow.URL != "" {
		endpoint, err := upstream.NewEndpoint(c.Follow.URL, network)
		if err != nil {
			return config.Errorf("follow: %v", err)
		}
		endpoint.Close()
	}

	proxies, _ := config.CutDirect(c.Upstream)
	if c.Upstream == "" || c.Offline || c.Cluster.NoUpstream {
		return nil
	}
	list, err := upstream.Parse(proxies, network)
	if err != nil {
		return config.Errorf("upstream: %v", err)
	}
	list.Close()
	return nil
}

// checkKeyPair verifies that the certificate and the key of the client port will match.
func (m *Machine) checkKeyPair(d *directory, p *plan, c *config.Node) error {
	if c.ListenCert == "" {
		return nil
	}

	var sources []string
	var pair [][]byte
	for _, source := range []string{c.ListenCert, c.ListenKey} {
		name, isInEtc := strings.CutPrefix(source, etcDir)
		switch {
		case strings.HasPrefix(source, "/run/credentials/"):
			return nil // only the service sees this file
		case isInEtc && p.writes(name):
			source = d.file(name)
		case isInEtc:
			source = m.path(name)
		}

		text, err := readText(source)
		if err != nil {
			return err
		}
		sources, pair = append(sources, source), append(pair, []byte(text))
	}

	if _, err := tls.X509KeyPair(pair[0], pair[1]); err != nil {
		return config.Errorf("%s are not a matching certificate and key, so nothing was changed: %v",
			strings.Join(sources, " and "), err)
	}
	return nil
}

// checkOtherFiles verifies that the files which the settings c name, and which the setup directory
// does not bring, exist and are readable by the service.
func (m *Machine) checkOtherFiles(ctx context.Context, d *directory, c *config.Node) error {
	for _, file := range c.Files() {
		name, isInEtc := strings.CutPrefix(file, etcDir)
		// Install or systemd creates these files before the node starts.
		isInDirectory := isInEtc && slices.Contains(d.names(), name)
		if isInDirectory || strings.HasPrefix(file, "/run/credentials/") {
			continue
		}
		if isInEtc {
			file = m.path(name)
		}

		_, err := os.Stat(file)
		if failures := m.Unreadable(ctx, file); len(failures) > 0 {
			err = errors.New(failures[0].Problem)
		}
		if err != nil {
			return config.Errorf("%v, so nothing was changed. Put the file into %s, and write %s in %s",
				err, d.path, etcDir+path.Base(file), settingsName)
		}
	}
	return nil
}
