package witness

import (
	"encoding/base64"
	"errors"
	"fmt"
	"net/url"
	"strconv"
	"strings"

	"golang.org/x/mod/sumdb/note"

	"modmirror/mirror/artifact/checkpoint"
)

// Spec identifies a witness by its key and URL.
type Spec struct {
	Key string // the verifier key; see [checkpoint.NewWitnessVerifier]
	URL string // the witness's base URL, without /add-checkpoint; it may contain a password
}

// ParseSpecs parses values of the form "KEY URL". Some witnesses publish their key as a plain
// Ed25519 key (type 0x01), which ParseSpecs converts to a cosignature key. Values may contain
// secrets, so errors refer to them by position instead of quoting them.
func ParseSpecs(values []string) ([]Spec, error) {
	if len(values) > checkpoint.MaxWitnesses {
		return nil, fmt.Errorf("%d witnesses are too many; list at most %d", len(values), checkpoint.MaxWitnesses)
	}

	var specs []Spec
	for i, value := range values {
		spec, err := parseSpec(value)
		if err != nil {
			return nil, fmt.Errorf("witness %d: %w", i+1, err)
		}

		name, public := splitKey(spec.Key)
		for j, earlier := range specs {
			earlierName, earlierPublic := splitKey(earlier.Key)
			if earlierName == name || earlierPublic == public || earlier.URL == spec.URL {
				return nil, fmt.Errorf("witness %d has the name, public key or URL of witness %d; list each witness once",
					i+1, j+1)
			}
		}
		specs = append(specs, spec)
	}
	return specs, nil
}

func parseSpec(value string) (Spec, error) {
	if strings.Contains(value, "PRIVATE+KEY+") {
		return Spec{}, errors.New("this is a private key; use the public key of the witness")
	}
	fields := strings.Fields(value)
	if len(fields) != 2 {
		return Spec{}, errors.New(`write its key and its URL as one value: "NAME+HASH+KEY https://witness.example.com"`)
	}

	key, prefix := fields[0], fields[1]
	if _, err := note.NewVerifier(key); err == nil {
		name, public := splitKey(key)
		key = checkpoint.FormatWitnessKey(name, []byte(public))
	}
	if _, err := checkpoint.NewWitnessVerifier(key); err != nil {
		return Spec{}, fmt.Errorf("%w; copy the Ed25519 verifier key that the witness publishes", err)
	}

	if !validPrefix(prefix) {
		return Spec{}, errors.New("the URL must have the form https://HOST[:PORT][/PATH] or http://HOST[:PORT][/PATH]")
	}
	return Spec{Key: key, URL: strings.TrimSuffix(strings.TrimRight(prefix, "/"), endpoint)}, nil
}

func validPrefix(prefix string) bool {
	u, err := url.Parse(prefix)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" {
		return false
	}
	if u.Hostname() == "" || strings.ContainsAny(prefix, "?#") {
		return false
	}

	port, err := strconv.ParseUint(u.Port(), 10, 16)
	return u.Port() == "" || err == nil && port > 0
}

// splitKey returns the name and the raw public key of a valid verifier key.
func splitKey(key string) (name, public string) {
	parts := strings.SplitN(key, "+", 3)
	material, _ := base64.StdEncoding.DecodeString(parts[2])
	return parts[0], string(material[1:]) // the first byte identifies the algorithm
}
