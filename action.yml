name: splitbrain nightly
description: Runs the suites of a splitbrain.toml under faults, keeps each failure, and runs it first the next night.
inputs:
  directory:
    description: The folder of splitbrain.toml.
    default: .
  config:
    description: The settings file in that folder; by default splitbrain.toml.
    default: ""
  suite:
    description: The only suite to run; by default all.
    default: ""
  shard:
    description: The part of the night that this job of a matrix runs, as in 2/4.
    default: ""
  budget:
    description: How long it may take, as in 10m or 2h; by default as the settings say.
    default: ""
  install:
    description: What pip installs beside splitbrain, such as your driver; on one line or several.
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
    - uses: actions/setup-python@v7
      with: { python-version: "${{ inputs.python-version }}" }
    - uses: actions/cache/restore@v5 # earlier nights, for `splitbrain serve`
      with: { path: "${{ inputs.directory }}/nightly/nights", key: "splitbrain-nights-${{ strategy.job-index }}-${{ github.run_id }}", restore-keys: "splitbrain-nights-${{ strategy.job-index }}-" }
    - shell: bash
      env: { INSTALL: "${{ inputs.install }}", EXTRAS: "${{ inputs.extras }}" }
      run: |
        read -d "" -ra packages <<< "$INSTALL" || true
        pip install "$GITHUB_ACTION_PATH${EXTRAS:+[$EXTRAS]}"
        [ "${#packages[@]}" = 0 ] || pip install "${packages[@]}"
    - shell: bash
      working-directory: "${{ inputs.directory }}"
      env: { BUDGET: "${{ inputs.budget }}", CONFIG: "${{ inputs.config }}", SUITE: "${{ inputs.suite }}", SHARD: "${{ inputs.shard }}" }
      run: splitbrain nightly ${CONFIG:+"$CONFIG"} ${BUDGET:+--budget "$BUDGET"} ${SUITE:+--suite "$SUITE"} ${SHARD:+--shard "$SHARD"}
    - if: always()
      uses: actions/upload-artifact@v7
      with: { name: "nightly${{ strategy.job-total > 1 && format('-{0}', strategy.job-index) || '' }}", path: "${{ inputs.directory }}/nightly\n${{ inputs.directory }}/failures" }
    - if: always()
      uses: actions/cache/save@v5
      with: { path: "${{ inputs.directory }}/nightly/nights", key: "splitbrain-nights-${{ strategy.job-index }}-${{ github.run_id }}" }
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
