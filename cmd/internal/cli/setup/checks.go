package setup

import (
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"modmirror/cmd/internal/config"
	"modmirror/mirror/base/fairshare"
	"modmirror/mirror/store/bucket"
	"modmirror/replicate/peer"
	"modmirror/sumdb/own"
)

var hostName = config.LazyRegexp(`^(?i)[a-z0-9]([a-z0-9-]*[a-z0-9])?(\.[a-z0-9]([a-z0-9-]*[a-z0-9])?)*$`)

func checkHost(s string) error {
	// Reject input such as "3" or "10.0.0.1-3", which would otherwise pass as a host name.
	isNumber := strings.Trim(s, "0123456789.-") == "" && net.ParseIP(s) == nil
	if len(s) > 253 || !hostName().MatchString(s) || isNumber {
		return fmt.Errorf("%.300q is not a host name: write it without a scheme or a port, as in a.example.com", s)
	}
	return nil
}

func checkName(s string) error {
	err := checkHost(s)
	if err != nil && strings.Contains(s, ":") {
		return fmt.Errorf("%w; --listen sets the port", err)
	}
	return err
}

func checkNodes(hosts []string) error {
	seen := map[string]bool{}
	for _, host := range hosts {
		host = strings.ToLower(host)
		isLocal := host == "localhost" || net.ParseIP(host).IsUnspecified()
		switch {
		case seen[host]:
			return fmt.Errorf("%s appears twice", host)
		case slices.Contains([]string{"and", "one", "three", "five"}, host):
			return fmt.Errorf("%q is not a machine: list the host names, with commas", host)
		case isLocal && len(hosts) > 1:
			return fmt.Errorf("the other machines cannot reach %s: write its host name", host)
		}
		seen[host] = true
	}

	if len(hosts) == 2 {
		return errors.New("name one machine, or at least three: two stop storing new versions when either fails")
	}
	return nil
}

func (a *Answers) checkListen(string) error {
	port := a.Port()
	_, err := strconv.ParseUint(port, 10, 16)
	switch {
	case err != nil || port[0] == '0':
		return errors.New("want a port from 1 to 65535, such as 443")
	case port == peer.DefaultPort:
		return errors.New("that is the internal port between the nodes: choose another one")
	case port == "443" && a.Cert == "":
		return errors.New("clients expect HTTPS on port 443: add --listen-cert, or keep 3000 behind a load balancer")
	case port == "80" && a.Cert != "":
		return errors.New("clients do not expect HTTPS on port 80: choose 443")
	}
	return nil
}

func checkFile(name string) error {
	_, err := readText(name)
	return err
}

// labelledSecret matches a secret that was pasted together with its variable name or HTTP header
// name.
var labelledSecret = config.LazyRegexp(`^(export )?[A-Z_]*(TOKEN|SECRET|KEY|PASSWORD)[A-Z_]*=[^=]|^(?i:bearer|[\w-]+:) `)

// checkSecret checks that a file contains a single token or password. Its errors never include the
// file's contents.
func checkSecret(name string) error {
	text, err := readText(name)
	if err != nil {
		return err
	}

	text = strings.TrimSpace(text)
	switch {
	case strings.Contains(text, "PRIVATE KEY"):
		return fmt.Errorf("%s has a private key, not a token; for ssh or a GitHub App, see docs/private-modules.md", name)
	case strings.Contains(text, "\n"):
		return fmt.Errorf("%s has several lines: write nothing but the secret into it", name)
	case config.Unquote(text) != text || labelledSecret().MatchString(text):
		return fmt.Errorf("%s has quotes or a label: write nothing but the secret into it", name)
	}
	return nil
}

func checkProxy(s string) error {
	if strings.HasSuffix(s, "/0") {
		return fmt.Errorf("%.100s includes all clients, who could then claim any address: name only the load balancers", s)
	}

	_, err := fairshare.ParseProxies([]string{s})
	return err
}

func checkURL(s string) error {
	u, err := url.Parse(s)
	isHTTP := err == nil && (u.Scheme == "https" || u.Scheme == "http")
	if !isHTTP || u.Host == "" {
		return errors.New("want a URL that begins with https://")
	}

	if strings.ContainsAny(u.Host+u.Path, `,;| "'`) {
		return errors.New("want one URL, and nothing after it")
	}
	return nil
}

// proxiesOf returns the entries of a GOPROXY list.
func proxiesOf(list []string) []string {
	return strings.FieldsFunc(strings.Join(list, ","), func(r rune) bool { return r == ',' || r == '|' })
}

func checkUpstream(list []string) error {
	all := proxiesOf(list)
	for i, entry := range all {
		endsList := entry == "direct" || entry == "off"
		switch {
		case i == 0 && meansNo(entry):
			return fmt.Errorf("%q is ambiguous: leave the answer out for the public proxy; "+
				"to fetch nothing, also add offline: true to %s", entry, settingsName)
		case endsList && i < len(all)-1:
			return fmt.Errorf("nothing after %s is used: put it last", entry)
		case endsList || strings.HasPrefix(entry, "file:///"):
			continue
		}

		if err := checkURL(entry); err != nil {
			return err
		}
	}
	return nil
}

func checkYesNo(s string) error {
	if s != "yes" && s != "no" {
		return errors.New("want yes or no")
	}
	return nil
}

func checkBucket(s string) error {
	_, err := bucket.ParseAddress(s)
	return err
}

// checkDatabase validates the name of the mirror's own checksum database. The name must not contain
// a path, because it is also used as the name of the key file.
func checkDatabase(s string) error {
	if err := checkHost(s); err != nil {
		return err
	}
	return own.CheckName(s)
}
