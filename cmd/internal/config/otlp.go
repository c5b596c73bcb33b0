package config

import (
	"cmp"
	"maps"
	"net/http"
	"net/url"
	"os"
	"strings"

	"github.com/spf13/pflag"

	"modmirror/mirror/otlp"
)

// OTLP holds the settings for the export of traces.
type OTLP struct {
	// Endpoint is empty if the export is off. No OTEL_ variable turns it on, because some Kubernetes
	// operators add these variables to every pod.
	Endpoint   string
	HeaderFile string
}

func (c *OTLP) flags(fs *pflag.FlagSet) {
	fs.StringVar(&c.Endpoint, "otlp-endpoint", "",
		"export traces of slow, failed and sampled requests to this OTLP/HTTP `URL`; env: use OTEL_EXPORTER_OTLP_ENDPOINT")
	fs.StringVar(&c.HeaderFile, "otlp-header-file", "",
		"`file` with headers for --otlp-endpoint, such as Authorization: Bearer TOKEN; read again when it changes")
}

func (c *OTLP) validate() error {
	if c.Endpoint != "" {
		_, _, err := c.Target()
		return err
	}
	if c.HeaderFile != "" {
		return Errorf("--otlp-header-file needs --otlp-endpoint")
	}
	return nil
}

// Target returns the URL for spans, and the headers from the environment.
func (c *OTLP) Target() (address string, h http.Header, err error) {
	if c.Endpoint != "env" {
		if address, err = otlp.ParseEndpoint(c.Endpoint, false); err != nil {
			return "", nil, Errorf("--otlp-endpoint: %v", err)
		}
		return address, nil, nil
	}

	if name, protocol := exporterVariable("PROTOCOL"); protocol == "grpc" {
		return "", nil, Errorf("--otlp-endpoint env: %s is grpc, which is not supported; "+
			"set it to http/protobuf, and name the collector's port for OTLP/HTTP, usually 4318", name)
	}

	name, value := exporterVariable("ENDPOINT")
	if address, err = otlp.ParseEndpoint(value, name == tracesPrefix+"ENDPOINT"); err != nil {
		return "", nil, Errorf("--otlp-endpoint env: %s: %v", name, err)
	}

	name, value = exporterVariable("HEADERS")
	headers, ok := parsePairs(value)
	h = http.Header{}
	for key, value := range headers {
		ok = ok && otlp.AddHeader(h, key, value)
	}
	if !ok {
		return "", nil, Errorf("--otlp-endpoint env: %s: want NAME=VALUE, separated by commas", name)
	}
	return address, h, nil
}

const tracesPrefix = "OTEL_EXPORTER_OTLP_TRACES_"

// exporterVariable returns the variable for traces, or else the general one; see
// opentelemetry.io/docs/specs/otel/protocol/exporter.
func exporterVariable(suffix string) (name, value string) {
	name = tracesPrefix + suffix
	if os.Getenv(name) == "" {
		name = "OTEL_EXPORTER_OTLP_" + suffix
	}
	return name, os.Getenv(name)
}

// OTLPResource returns the attributes of a node, which OTEL_RESOURCE_ATTRIBUTES and OTEL_SERVICE_NAME
// override. It ignores a malformed list, as the specification asks, and then returns false.
func OTLPResource(node, version string) (attributes map[string]string, ok bool) {
	attributes = map[string]string{"service.name": "modmirror", "service.instance.id": node, "service.version": version}
	given, ok := parsePairs(os.Getenv("OTEL_RESOURCE_ATTRIBUTES"))
	maps.Copy(attributes, given)

	attributes["service.name"] = cmp.Or(os.Getenv("OTEL_SERVICE_NAME"), attributes["service.name"])
	return attributes, ok
}

// parsePairs parses a list such as "a=1,b=two%20words".
func parsePairs(list string) (pairs map[string]string, ok bool) {
	pairs = map[string]string{}
	for pair := range strings.SplitSeq(list, ",") {
		if strings.TrimSpace(pair) == "" {
			continue
		}

		key, escaped, hasValue := strings.Cut(pair, "=")
		value, err := url.PathUnescape(strings.TrimSpace(escaped))
		if key = strings.TrimSpace(key); key == "" || !hasValue || err != nil {
			return nil, false
		}
		pairs[key] = value
	}
	return pairs, true
}
