package otlp

import (
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"golang.org/x/net/http/httpguts"

	"modmirror/mirror/base/textfile"
)

// ParseEndpoint returns the URL to which spans are sent. It appends /v1/traces, unless the path
// isComplete or ends with that. An error does not quote the text, which may have a secret.
func ParseEndpoint(text string, isComplete bool) (string, error) {
	u, err := url.Parse(strings.TrimSpace(text))
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Hostname() == "" {
		return "", errors.New("want the URL of a collector's port for OTLP/HTTP, such as http://collector:4318")
	}
	if port, err := strconv.ParseUint(u.Port(), 10, 16); u.Port() != "" && (err != nil || port == 0) {
		return "", errors.New("the port must be between 1 and 65535")
	}
	if u.User != nil {
		return "", errors.New("the URL must have no user or password; write an Authorization header in --otlp-header-file")
	}

	if !isComplete {
		const tracesPath = "/v1/traces"
		u.Path = strings.TrimSuffix(strings.TrimRight(u.Path, "/"), tracesPath) + tracesPath
	}
	return u.String(), nil
}

// ReadHeader reads a file with one header a line, such as "Authorization: Bearer TOKEN". It skips
// empty lines and those that begin with #. Without a name it returns nil. An error quotes no content.
func ReadHeader(name string) (http.Header, error) {
	if name == "" {
		return nil, nil
	}

	const maxSize = 64 << 10
	data, err := textfile.Read(name, maxSize)
	if err != nil {
		return nil, err
	}

	h := http.Header{}
	for i, line := range strings.Split(strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(string(data)), "\n") {
		if line = strings.TrimSpace(line); line == "" || line[0] == '#' {
			continue
		}
		key, value, _ := strings.Cut(line, ":")
		if !AddHeader(h, key, value) {
			return nil, fmt.Errorf("%s: line %d is no header; write NAME: VALUE in ASCII, such as Authorization: Bearer TOKEN",
				name, i+1)
		}
	}

	if len(h) == 0 {
		return nil, fmt.Errorf("%s has no header; write a line such as Authorization: Bearer TOKEN", name)
	}
	return h, nil
}

// AddHeader sets a header, and reports whether it is valid.
func AddHeader(h http.Header, key, value string) bool {
	key, value = strings.TrimSpace(key), strings.TrimSpace(value)
	h.Set(key, value)

	isUnprintable := func(r rune) bool { return r < ' ' || r > '~' }
	return httpguts.ValidHeaderFieldName(key) && value != "" && !strings.ContainsFunc(value, isUnprintable)
}
