// ESLint's rules. `.ci/lint` installs the packages outside the repository and sets NODE_PATH, which
// only CommonJS modules use.

const js = require("@eslint/js");
const globals = require("globals");

const WEB_UI = "src/web_ui/assets/**";

module.exports = [
  js.configs.recommended,
  {
    rules: {
      curly: ["error", "multi-line"],
      eqeqeq: "error",
      "max-len": ["error", { code: 100 }],
      "no-nested-ternary": "error",
      "no-shadow": "error",
      "no-var": "error",
      "prefer-const": "error",
    },
  },
  // Wall displays are often old tablets.
  { files: [WEB_UI], languageOptions: { ecmaVersion: 2022, globals: globals.browser } },
  { ignores: [WEB_UI], languageOptions: { globals: globals.node } },
];
