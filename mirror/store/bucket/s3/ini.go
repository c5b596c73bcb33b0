package s3

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"modmirror/mirror/base/textfile"
)

// parseSection returns the settings of the named profile in an AWS config or credentials file, or
// nil if there is no such profile. Like the AWS CLI, it follows Python's configparser: setting
// names are case-insensitive, and quotes, "#" and ";" are part of a value. The INI parsers of
// minio-go and aws-sdk-go-v2 would corrupt secrets that contain them. Errors never quote a line,
// because it may contain a secret key.
func parseSection(data []byte, name string) (settings map[string]string, err error) {
	text, err := textfile.Decode(data)
	if err != nil {
		return nil, errors.New("it is not text")
	}

	inSection := false
	wanted := false // whether the current section is the requested profile
	keyIndent := -1 // the indentation of the section's last setting; -1 before the first
	for i, raw := range strings.Split(text, "\n") {
		line := strings.TrimSpace(raw)
		indent := len(raw) - len(strings.TrimLeft(raw, " \t"))

		isBlank := line == "" || line[0] == '#' || line[0] == ';'
		isNested := keyIndent >= 0 && indent > keyIndent // such as the settings under "s3 ="
		if isBlank || isNested {
			continue
		}

		separator := strings.IndexAny(line, "=:")
		switch {
		case line[0] == '[' && strings.Contains(line, "]"):
			header := line[1:strings.LastIndex(line, "]")]
			words := splitWords(header)
			inSection = true
			keyIndent = -1
			// The credentials file uses [NAME], and the config file uses [profile NAME].
			wanted = header == name || slices.Equal(words, []string{"profile", name})
			if wanted && settings == nil {
				settings = map[string]string{}
			}
		case separator <= 0 || !inSection:
			return nil, fmt.Errorf("line %d is neither a [section] nor a setting in one", i+1)
		default:
			keyIndent = indent
			if wanted {
				settings[strings.ToLower(strings.TrimSpace(line[:separator]))] = strings.TrimSpace(line[separator+1:])
			}
		}
	}
	return settings, nil
}

// splitWords splits text at spaces. Quotes keep words together, and a backslash escapes a quote or
// a space.
func splitWords(text string) (words []string) {
	var word strings.Builder
	var quote rune  // the open quote, or 0
	inWord := false // whether we are inside a word, which may be empty if quoted

	runes := []rune(text)
	for i := 0; i < len(runes); i++ {
		canEscapeNext := i+1 < len(runes) && strings.ContainsRune(`"' `, runes[i+1])
		r := runes[i]
		switch {
		case r == '\\' && quote != '\'' && canEscapeNext:
			i++
			word.WriteRune(runes[i])
		case r == quote:
			quote = 0
		case quote == 0 && (r == '"' || r == '\''):
			quote = r
		case quote == 0 && unicode.IsSpace(r):
			if inWord {
				words = append(words, word.String())
			}
			word.Reset()
			inWord = false
			continue
		default:
			word.WriteRune(r)
		}
		inWord = true
	}

	if inWord {
		words = append(words, word.String())
	}
	return words
}
