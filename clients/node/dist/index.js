"use strict";
// The entry point `rlnode`.
Object.defineProperty(exports, "__esModule", { value: true });
exports.CheckError = exports.LocalLimit = exports.Client = void 0;
var client_js_1 = require("./client.js");
Object.defineProperty(exports, "Client", { enumerable: true, get: function () { return client_js_1.Client; } });
var local_limit_js_1 = require("./local-limit.js");
Object.defineProperty(exports, "LocalLimit", { enumerable: true, get: function () { return local_limit_js_1.LocalLimit; } });
var types_js_1 = require("./types.js");
Object.defineProperty(exports, "CheckError", { enumerable: true, get: function () { return types_js_1.CheckError; } });
