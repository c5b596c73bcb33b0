package gcs

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/oauth2"
	"golang.org/x/oauth2/google"

	"modmirror/mirror/base/textfile"
	"modmirror/mirror/store/bucket/rest"
)

const (
	// scope is the one that impersonation and federation need. IAM roles limit the access.
	scope = "https://www.googleapis.com/auth/cloud-platform"

	anonymousSource = "the defaults for an emulator"
	metadataSource  = "the metadata server"
	fileAdvice      = "name a JSON credential in --bucket-secret-key-file or GOOGLE_APPLICATION_CREDENTIALS"
)

// chooseSource returns the first configured source, in the order of Application Default
// Credentials. The library's own search is not used, because it probes the metadata address.
func chooseSource(c rest.Config, network *rest.Network, isEmulator bool) (rest.Source, error) {
	if file := cmp.Or(c.SecretKeyFile, c.Env["GOOGLE_APPLICATION_CREDENTIALS"]); file != "" {
		return fileSource(file, network)
	}

	// An emulator gets a token only from a source that is named explicitly.
	host := c.Env["GCE_METADATA_HOST"]
	if isEmulator && host == "" {
		none := func(context.Context) (rest.Credential, error) { return rest.Credential{Label: "an anonymous one"}, nil }
		return rest.Source{Name: anonymousSource, Advice: fileAdvice, Fetch: none}, nil
	}

	gcloud := cmp.Or(c.Env["CLOUDSDK_CONFIG"], filepath.Join(c.Home, ".config", "gcloud"))
	file := filepath.Join(gcloud, "application_default_credentials.json")
	if _, err := os.Stat(file); err == nil && filepath.IsAbs(file) {
		return fileSource(file, network)
	}

	if host == "" && !c.AllowsMetadata() {
		return rest.Source{}, errors.New("no credentials: " + fileAdvice +
			"; for the identity of the pod or VM, unset AWS_EC2_METADATA_DISABLED")
	}
	return machineSource(cmp.Or(host, rest.GoogleMetadataHost), network), nil
}

// CheckKeyFile returns an error unless the file has a credential of Google Cloud.
func CheckKeyFile(file string) error {
	_, err := readKeyFile(context.Background(), file)
	return err
}

// readKeyFile accepts every type of credential, because only the operator can name the file.
func readKeyFile(ctx context.Context, file string) (oauth2.TokenSource, error) {
	data, err := textfile.Read(file, textfile.MaxSize)
	if err != nil {
		return nil, fmt.Errorf("%v", err) // not wrapped, because fs.ErrNotExist means a missing object
	}

	var header struct{ Type google.CredentialsType }
	text, err := textfile.Decode(data)
	if err != nil || json.Unmarshal([]byte(text), &header) != nil || header.Type == "" {
		return nil, fmt.Errorf("%s must have the JSON of a service account key or of workload identity federation; "+
			"an HMAC key works only with s3://", file)
	}

	credentials, err := google.CredentialsFromJSONWithType(ctx, []byte(text), header.Type, scope)
	if err != nil {
		return nil, fmt.Errorf("%s: %.200v", file, err)
	}
	return credentials.TokenSource, nil
}

func fileSource(file string, network *rest.Network) (rest.Source, error) {
	var last []byte
	changed := func() bool {
		before := last
		last, _ = textfile.Read(file, textfile.MaxSize) // fetch reports the error
		return !bytes.Equal(before, last)
	}

	fetch := func(ctx context.Context) (rest.Credential, error) {
		return network.FetchToken(ctx, func(client *http.Client) (rest.Credential, error) {
			tokens, err := readKeyFile(context.WithValue(ctx, oauth2.HTTPClient, client), file)
			if err != nil {
				return rest.Credential{}, err
			}
			token, err := tokens.Token()
			if err != nil {
				return rest.Credential{}, err
			}
			return rest.Credential{Token: token.AccessToken, Expires: token.Expiry}, nil
		})
	}

	const advice = "replace an expired or disabled service account key, or check the workload identity pool's provider"
	return rest.Source{Name: "the file " + file, Advice: advice, Fetch: fetch, Changed: changed}, CheckKeyFile(file)
}

// machineSource gets the tokens of a GKE pod's or a VM's service account. The library's client for
// this has no deadline, and remembers for good that its first probe failed.
func machineSource(host string, network *rest.Network) rest.Source {
	request := func(client *http.Client) (rest.Credential, error) {
		const path = "/computeMetadata/v1/instance/service-accounts/default/token"
		req, err := http.NewRequest(http.MethodGet, "http://"+host+path, nil)
		if err != nil {
			return rest.Credential{}, errors.New("GCE_METADATA_HOST must be HOST[:PORT]")
		}
		req.Header.Set("Metadata-Flavor", "Google")

		resp, err := client.Do(req)
		if err != nil {
			return rest.Credential{}, err
		}
		defer resp.Body.Close()

		var token oauth2.Token
		if resp.StatusCode != http.StatusOK || json.NewDecoder(resp.Body).Decode(&token) != nil {
			return rest.Credential{}, errors.New("the response is not the JSON of a token")
		}
		lifetime := time.Duration(token.ExpiresIn) * time.Second
		return rest.Credential{Token: token.AccessToken, Expires: time.Now().Add(lifetime)}, nil
	}

	return rest.Source{
		Name:   metadataSource,
		Advice: "enable Workload Identity Federation for GKE, attach a service account to the VM, or " + fileAdvice,
		Fetch:  func(ctx context.Context) (rest.Credential, error) { return network.FetchToken(ctx, request) },
	}
}
