name: splitbrain nightly
description: Runs the suites of a splitbrain.toml under faults, keeps each failure, and runs it first the next night.
inputs:
  directory:
    description: The folder of splitbrain.toml.
    default: .
  budget:
    description: How long it may take, as in 10m or 2h; by default as the settings say.
    default: ""
  install:
    description: What pip installs beside splitbrain, such as your driver.
    default: ""
  extras:
    description: The extras of splitbrain, which is installed from the source of this action.
    default: fast
  python-version:
    description: The version of Python.
    default: "3.12"
  commit:
    description: Whether new failures are committed and pushed; needs `permissions` with `contents` on `write`.
    default: "true"
runs:
  using: composite
  steps:
    - uses: actions/setup-python@v5
      with: { python-version: "${{ inputs.python-version }}" }
    - uses: actions/cache/restore@v4 # earlier nights, for `splitbrain serve`
      with: { path: "${{ inputs.directory }}/nightly/nights", key: "splitbrain-nights-${{ github.run_id }}", restore-keys: splitbrain-nights- }
    - shell: bash
      env: { INSTALL: "${{ inputs.install }}", EXTRAS: "${{ inputs.extras }}" }
      run: |
        read -ra packages <<< "$INSTALL"
        pip install "$GITHUB_ACTION_PATH${EXTRAS:+[$EXTRAS]}"
        [ "${#packages[@]}" = 0 ] || pip install "${packages[@]}"
    - shell: bash
      working-directory: "${{ inputs.directory }}"
      env: { BUDGET: "${{ inputs.budget }}" }
      run: splitbrain nightly ${BUDGET:+--budget "$BUDGET"}
    - if: always()
      uses: actions/upload-artifact@v4
      with: { name: nightly, path: "${{ inputs.directory }}/nightly\n${{ inputs.directory }}/failures" }
    - if: always()
      uses: actions/cache/save@v4
      with: { path: "${{ inputs.directory }}/nightly/nights", key: "splitbrain-nights-${{ github.run_id }}" }
    - if: always() && inputs.commit == 'true'
      shell: bash
      working-directory: "${{ inputs.directory }}"
      run: |
        [ -d failures ] && git add --all failures
        git diff --cached --quiet && exit
        git config user.name splitbrain
        git config user.email splitbrain@users.noreply.github.com
        git commit -m "Failures of last night"
        git pull --rebase --autostash
        git push
