// Command library builds one kustomization repeatedly with kustomize as a library, so that a benchmark can measure
// kustomize without its process start-up time.
//
//	library DIRECTORY TARGET FILE TEXT COUNT
//
// Each round reads the files below DIRECTORY from memory, replaces TEXT in FILE with the round number, and builds
// TARGET to YAML. It prints the duration of each round in nanoseconds, one per line.
package main

import (
	"bufio"
	"fmt"
	"io/fs"
	"log"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"sigs.k8s.io/kustomize/api/krusty"
	"sigs.k8s.io/kustomize/kyaml/filesys"
)

func main() {
	log.SetFlags(0)
	log.SetPrefix("library: ")
	if err := run(); err != nil {
		log.Fatal(err)
	}
}

func run() error {
	if len(os.Args) != 6 {
		return fmt.Errorf("usage: library DIRECTORY TARGET FILE TEXT COUNT")
	}
	directory, target, varied, text := os.Args[1], os.Args[2], os.Args[3], os.Args[4]
	count, err := strconv.Atoi(os.Args[5])
	if err != nil {
		return err
	}
	files := map[string][]byte{}
	err = filepath.WalkDir(directory, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		name, err := filepath.Rel(directory, path)
		if err != nil {
			return err
		}
		files[name], err = os.ReadFile(path)
		return err
	})
	if err != nil {
		return err
	}
	out := bufio.NewWriter(os.Stdout)
	defer out.Flush()
	original := string(files[varied])
	for round := range count {
		files[varied] = []byte(strings.ReplaceAll(original, text, strconv.Itoa(round)))
		began := time.Now()
		if _, err := build(files, target); err != nil {
			return err
		}
		fmt.Fprintln(out, time.Since(began).Nanoseconds())
	}
	return nil
}

func build(files map[string][]byte, target string) ([]byte, error) {
	system := filesys.MakeFsInMemory()
	for name, content := range files {
		if err := system.WriteFile("/"+name, content); err != nil {
			return nil, err
		}
	}
	made, err := krusty.MakeKustomizer(krusty.MakeDefaultOptions()).Run(system, "/"+target)
	if err != nil {
		return nil, err
	}
	return made.AsYaml()
}
