// Gotemplate is the reference implementation for the template tests: Go's text/template with Argo CD's extra functions.
//
// It reads one JSON request per line from standard input and writes one JSON response per line:
//
//	{"template": "{{ .a | upper }}", "data": {"a": "x"}, "options": ["missingkey=error"]}
//	{"text": "X"}    or    {"error": "template: :1:3: executing ..."}
//
// With the argument "measure", the input is one object {"template": TREE, "data": [PARAMETERS, ...]}. Every string and
// key of the tree is rendered for each parameter set. The output gives the times in nanoseconds and the bytes rendered:
// {"parsing_each_time": 1, "parsed_once": 1, "bytes": 1}. The first time is extrapolated from a twentieth of the
// parameter sets.
package main

import (
	"bufio"
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"math"
	"os"
	"regexp"
	"strings"
	"text/template"
	"time"
	_ "time/tzdata" // Embed time zones, so that results do not depend on the host.

	"github.com/Masterminds/sprig/v3"
	"github.com/gosimple/slug"
	"sigs.k8s.io/yaml"
)

type question struct {
	Template string   `json:"template"`
	Data     any      `json:"data"`
	Options  []string `json:"options"`
}

type answer struct {
	Text  *string `json:"text,omitempty"`
	Error string  `json:"error,omitempty"`
}

var functions = functionsOfArgo()

// The fastest of `rounds` runs is reported. The slow variant runs once, on one in `sampled` parameter sets.
const rounds, sampled = 3, 20

func main() {
	input := bufio.NewReaderSize(os.Stdin, 1<<20)
	output := bufio.NewWriter(os.Stdout)
	if len(os.Args) > 1 && os.Args[1] == "measure" {
		if err := measure(input, output); err != nil {
			log.Fatal(err)
		}
		return
	}
	encoder := json.NewEncoder(output)
	for {
		line, err := input.ReadBytes('\n')
		if err == io.EOF {
			return
		} else if err != nil {
			log.Fatal(err)
		}
		var asked question
		if err := json.Unmarshal(line, &asked); err != nil {
			log.Fatalf("the request is not valid JSON: %v", err)
		}
		if err := encoder.Encode(reply(asked)); err != nil {
			log.Fatal(err)
		}
		// Flush, because the caller may wait for this response before sending the next request.
		if err := output.Flush(); err != nil {
			log.Fatal(err)
		}
	}
}

func reply(asked question) answer {
	text, err := render(asked.Template, asked.Data, asked.Options)
	if err != nil {
		return answer{Error: err.Error()}
	}
	return answer{Text: &text}
}

func parse(text string, options []string) (*template.Template, error) {
	parsed, err := template.New("").Funcs(functions).Parse(text)
	if err != nil {
		return nil, err
	}
	return parsed.Option(options...), nil
}

func render(text string, data any, options []string) (string, error) {
	parsed, err := parse(text, options)
	if err != nil {
		return "", err
	}
	var rendered strings.Builder
	err = parsed.Execute(&rendered, data)
	return rendered.String(), err
}

// functionsOfArgo returns sprig's functions, except those that read the environment or network, plus Argo CD's five own
// functions.
func functionsOfArgo() template.FuncMap {
	all := sprig.TxtFuncMap()
	for _, worldly := range []string{"env", "expandenv", "getHostByName"} {
		delete(all, worldly)
	}
	all["normalize"] = normalize
	all["slugify"] = slugify
	all["toYaml"] = func(value any) (string, error) {
		text, err := yaml.Marshal(value)
		return strings.TrimSuffix(string(text), "\n"), err
	}
	all["fromYaml"] = func(text string) (map[string]any, error) {
		return fromYaml(text, map[string]any{})
	}
	all["fromYamlArray"] = func(text string) ([]any, error) {
		return fromYaml(text, []any{})
	}
	all["inspect"] = inspect
	return all
}

// inspect describes a certificate without its random fields. It checks that the key matches and that the parent signed
// it.
func inspect(certificate, key, parent string) (string, error) {
	pair, err := tls.X509KeyPair([]byte(certificate), []byte(key))
	if err != nil {
		return "", err
	}
	block, _ := pem.Decode([]byte(parent))
	signer, err := x509.ParseCertificate(block.Bytes)
	if err != nil {
		return "", err
	}
	leaf := pair.Leaf
	if err := signer.CheckSignature(leaf.SignatureAlgorithm, leaf.RawTBSCertificate, leaf.Signature); err != nil {
		return "", err
	}
	var said strings.Builder
	fmt.Fprintf(&said, "v%d %v %x by %x, %v for %v: ", leaf.Version, leaf.SignatureAlgorithm, leaf.RawSubject, leaf.RawIssuer,
		leaf.PublicKeyAlgorithm, leaf.NotAfter.Sub(leaf.NotBefore))
	for _, extension := range leaf.Extensions {
		switch id := extension.Id.String(); id {
		case "2.5.29.14":
			fmt.Fprintf(&said, "%s of %d bytes, ", id, len(leaf.SubjectKeyId))
		case "2.5.29.35":
			fmt.Fprintf(&said, "%s of the parent: %t, ", id, bytes.Equal(leaf.AuthorityKeyId, signer.SubjectKeyId))
		default:
			fmt.Fprintf(&said, "%s %t %x, ", id, extension.Critical, extension.Value)
		}
	}
	return said.String(), nil
}

func fromYaml[T any](text string, value T) (T, error) {
	if err := yaml.Unmarshal([]byte(text), &value); err != nil {
		var none T
		return none, err
	}
	return value, nil
}

var outsideOfNames = regexp.MustCompile(`[^-a-z0-9.]`)

// normalize converts a string to a DNS subdomain of at most 253 bytes.
func normalize(name string) string {
	name = outsideOfNames.ReplaceAllString(strings.ToLower(name), "-")
	return strings.Trim(name[:min(len(name), 253)], "-.")
}

// slugify converts its last argument to a slug. Optional earlier arguments set the maximum length and whether to cut at
// a dash.
func slugify(arguments ...any) string {
	slug.MaxLength, slug.EnableSmartTruncate = 50, true
	if len(arguments) == 0 {
		return slug.Make("")
	}
	last := len(arguments) - 1
	if last > 0 {
		slug.MaxLength = arguments[0].(int)
	}
	if last > 1 {
		slug.EnableSmartTruncate = arguments[1].(bool)
	}
	return slug.Make(normalize(arguments[last].(string)))
}

func measure(input io.Reader, output *bufio.Writer) error {
	var asked struct {
		Template any   `json:"template"`
		Data     []any `json:"data"`
	}
	if err := json.NewDecoder(input).Decode(&asked); err != nil {
		return err
	}
	texts := textsOf(asked.Template, nil)

	started := time.Now()
	templates := make([]*template.Template, len(texts))
	for i, text := range texts {
		parsed, err := parse(text, nil)
		if err != nil {
			return err
		}
		templates[i] = parsed
	}
	parsing := time.Since(started)
	size, rendering := 0, time.Duration(math.MaxInt64)
	for range rounds {
		size, started = 0, time.Now()
		for _, data := range asked.Data {
			for _, parsed := range templates {
				var rendered strings.Builder
				if err := parsed.Execute(&rendered, data); err != nil {
					return err
				}
				size += rendered.Len()
			}
		}
		rendering = min(rendering, time.Since(started))
	}
	parsedOnce := parsing + rendering

	// Parsing for every render is about a hundred times slower, so measure only a sample.
	sample := asked.Data[:(len(asked.Data)+sampled-1)/sampled]
	started = time.Now()
	for _, data := range sample {
		for _, text := range texts {
			if _, err := render(text, data, nil); err != nil {
				return err
			}
		}
	}
	parsingEachTime := time.Since(started) * time.Duration(len(asked.Data)) / time.Duration(max(len(sample), 1))

	fmt.Fprintf(output, `{"parsing_each_time": %d, "parsed_once": %d, "bytes": %d}`+"\n", parsingEachTime, parsedOnce, size)
	return output.Flush()
}

// textsOf returns all strings and keys of a JSON tree.
func textsOf(node any, texts []string) []string {
	switch node := node.(type) {
	case string:
		return append(texts, node)
	case []any:
		for _, item := range node {
			texts = textsOf(item, texts)
		}
	case map[string]any:
		for key, value := range node {
			texts = textsOf(value, append(texts, key))
		}
	}
	return texts
}
