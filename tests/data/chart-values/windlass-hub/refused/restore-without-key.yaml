# error: awaitRestore needs the operator key
awaitRestore: true
