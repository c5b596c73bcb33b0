package config

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"maps"
	"net/http"
	"net/url"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"modmirror/mirror/base/textfile"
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

// IsOn reports whether traces are exported.
func (c *OTLP) IsOn() bool {
	isDisabled := strings.EqualFold(os.Getenv("OTEL_SDK_DISABLED"), "true") ||
		strings.EqualFold(os.Getenv("OTEL_TRACES_EXPORTER"), "none")
	if c.Endpoint == "env" {
		return !isDisabled
	}
	return c.Endpoint != ""
}

func (c *OTLP) validate() error {
	if c.Endpoint == "" && c.HeaderFile != "" {
		return Errorf("--otlp-header-file needs --otlp-endpoint")
	}
	if !c.IsOn() {
		return nil
	}

	_, err := c.Target()
	return err
}

// Target returns the collector.
func (c *OTLP) Target() (t otlp.Target, err error) {
	if c.Endpoint == "env" {
		return targetFromVariables()
	}

	if t.URL, err = otlp.ParseEndpoint(c.Endpoint, false); err != nil {
		return otlp.Target{}, Errorf("--otlp-endpoint: %v", err)
	}

	// A path may be a prefix, such as /otlp, or the whole path for traces.
	u, _ := url.Parse(strings.TrimSpace(c.Endpoint)) // ParseEndpoint has checked it
	if strings.Trim(u.Path, "/") != "" && u.String() != t.URL {
		t.OtherURL = u.String()
	}
	return t, nil
}

func targetFromVariables() (t otlp.Target, err error) {
	if name, protocol := exporterVariable("PROTOCOL"); protocol == "grpc" {
		return otlp.Target{}, Errorf("--otlp-endpoint env: %s is grpc, which is not supported; "+
			"set it to http/protobuf, and name the collector's port for OTLP/HTTP, usually 4318", name)
	}

	name, value := exporterVariable("ENDPOINT")
	if t.URL, err = otlp.ParseEndpoint(value, name == tracesPrefix+"ENDPOINT"); err != nil {
		return otlp.Target{}, Errorf("--otlp-endpoint env: %s: %v", name, err)
	}

	name, value = exporterVariable("HEADERS")
	headers, ok := parsePairs(value)
	t.Header = http.Header{}
	for key, value := range headers {
		ok = ok && otlp.AddHeader(t.Header, key, value)
	}
	if !ok {
		return otlp.Target{}, Errorf("--otlp-endpoint env: %s: want NAME=VALUE, separated by commas", name)
	}

	// The specification asks to ignore an unknown value of these two.
	_, value = exporterVariable("COMPRESSION")
	t.Gzip = strings.EqualFold(value, "gzip")
	_, value = exporterVariable("TIMEOUT")
	if millis, err := strconv.ParseUint(value, 10, 31); err == nil {
		t.Timeout = time.Duration(millis) * time.Millisecond
	}
	return t, nil
}

// TLS returns the certificates that the environment names for the collector.
func (c *OTLP) TLS() (*tls.Config, error) {
	config := new(tls.Config)
	if c.Endpoint != "env" {
		return config, nil
	}

	var roots, cert, key []byte
	for suffix, into := range map[string]*[]byte{"CERTIFICATE": &roots, "CLIENT_CERTIFICATE": &cert, "CLIENT_KEY": &key} {
		name, file := exporterVariable(suffix)
		if file == "" {
			continue
		}

		data, err := textfile.Read(file, textfile.MaxSize)
		if err != nil {
			return nil, Errorf("--otlp-endpoint env: %s: %v", name, err)
		}
		*into = data
	}

	if name, file := exporterVariable("CERTIFICATE"); file != "" {
		config.RootCAs = x509.NewCertPool()
		if !config.RootCAs.AppendCertsFromPEM(roots) {
			return nil, Errorf("--otlp-endpoint env: %s: %s has no PEM certificate", name, file)
		}
	}

	if len(cert)+len(key) > 0 {
		pair, err := tls.X509KeyPair(cert, key)
		if err != nil {
			return nil, Errorf("--otlp-endpoint env: OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE and _CLIENT_KEY: %v", err)
		}
		config.Certificates = []tls.Certificate{pair}
	}
	return config, nil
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
