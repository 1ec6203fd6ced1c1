resources: [misspelt.yaml]
